// Prints the file version of a Windows file: first the numbers that an installer compares, and then the text.
#include <windows.h>

#include <stdio.h>

int main(int count, char **words) {
    static DWORD resource[1024];
    void *numbers, *text;
    UINT size;
    if (count != 2 || !GetFileVersionInfoA(words[1], 0, sizeof resource, resource) || !VerQueryValueA(resource, "\\", &numbers, &size) ||
        !VerQueryValueA(resource, "\\StringFileInfo\\040904B0\\FileVersion", &text, &size)) {
        puts("no version");
        return 1;
    }
    const VS_FIXEDFILEINFO *fixed = numbers;
    printf("%d.%d.%d.%d %s\n", HIWORD(fixed->dwFileVersionMS), LOWORD(fixed->dwFileVersionMS), HIWORD(fixed->dwFileVersionLS),
           LOWORD(fixed->dwFileVersionLS), (const char *)text);
    return 0;
}
