/* What Microsoft's startup code gives to every program, as far as Rust's standard library refers to it. It is not to be had
 * here, so that programs of the tests bring this instead. */

int _fltused;
unsigned long _tls_index;

/* The list of functions for the end of the process is in the DLL of the C library, under another name. */
int _crt_atexit(void (*function)(void));
int atexit(void (*function)(void)) { return _crt_atexit(function); }

/* Data of the type that all C++ exceptions have; nobody looks into it. */
void *type_info_table[1] __asm__("??_7type_info@@6B@");

/* The linker sorts thread-local data between the first two, and functions for the end of a thread between the others. */
#pragma section(".tls", read, write)
#pragma section(".tls$ZZZ", read, write)
#pragma section(".CRT$XLA", read)
#pragma section(".CRT$XLZ", read)
__declspec(allocate(".tls")) char tls_start = 0;
__declspec(allocate(".tls$ZZZ")) char tls_end = 0;
__declspec(allocate(".CRT$XLA")) void *const first_callback = 0;
__declspec(allocate(".CRT$XLZ")) void *const last_callback = 0;

/* IMAGE_TLS_DIRECTORY64, by which the loader finds them. */
const struct {
    char *start;
    char *end;
    unsigned long *index;
    void *const *callbacks;
    unsigned zeroes;
    unsigned flags;
} _tls_used = {&tls_start, &tls_end, &_tls_index, &first_callback + 1, 0, 0};
