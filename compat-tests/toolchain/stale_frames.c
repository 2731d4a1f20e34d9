/* A DLL that works around a fault of Wine 8 for the tests on .NET 10.
 *
 * While Wine calls an exception handler, it keeps a frame in a list of the thread. .NET continues at a `catch` without
 * returning from its handler, so that frame stays in the list, and later calls overwrite it. At the thread's next
 * exception Wine calls what it finds there, and the process crashes or hangs. Windows x64 does not use that list. */
#include <windows.h>

#include <string.h>

typedef struct frame {
    struct frame *previous;
    void *handler;
} frame;

#define END ((frame *)-1)

static int is_code_of_wine(void *address) {
    static const char mark[] = "Wine builtin DLL";
    void *module;
    return RtlPcToFileHeader(address, &module) != NULL &&
           memcmp((char *)module + sizeof(IMAGE_DOS_HEADER), mark, sizeof mark - 1) == 0;
}

/* Runs before Wine looks at the list, and ends it at the first frame that is no longer one. */
static LONG WINAPI cut_list(EXCEPTION_POINTERS *exception) {
    NT_TIB *thread = (NT_TIB *)NtCurrentTeb();
    ULONG_PTR lowest = exception->ContextRecord->Rsp;
    for (frame **link = (frame **)&thread->ExceptionList; *link != END; link = &(*link)->previous) {
        const ULONG_PTR place = (ULONG_PTR)*link;
        if (place < lowest || place > (ULONG_PTR)thread->StackBase - sizeof(frame) || !is_code_of_wine((*link)->handler)) {
            *link = END;
            break;
        }
        lowest = place + sizeof(frame);
    }
    return EXCEPTION_CONTINUE_SEARCH;
}

BOOL WINAPI DllMain(HINSTANCE module, DWORD reason, void *reserved) {
    (void)module;
    (void)reserved;
    return reason != DLL_PROCESS_ATTACH || AddVectoredExceptionHandler(1, cut_list) != NULL;
}
