/* For LD_PRELOAD. Once the file /tmp/card-removed exists, every call to an RDMA device fails with EIO, as the kernel lets it
 * after the removal of a card. The software card of the virtual machines cannot be removed while it is open. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { INFINIBAND_MAJOR = 231 };

static int is_removed(int descriptor) {
    struct stat file;
    const int removed = fstat(descriptor, &file) == 0 && S_ISCHR(file.st_mode) && major(file.st_rdev) == INFINIBAND_MAJOR &&
                        access("/tmp/card-removed", F_OK) == 0;
    if (removed) {
        errno = EIO;
    }
    return removed;
}

int ioctl(int descriptor, unsigned long request, ...) {
    va_list rest;
    va_start(rest, request);
    void *argument = va_arg(rest, void *);
    va_end(rest);
    return is_removed(descriptor) ? -1 : (int)syscall(SYS_ioctl, descriptor, request, argument);
}

ssize_t write(int descriptor, const void *bytes, size_t count) {
    return is_removed(descriptor) ? -1 : syscall(SYS_write, descriptor, bytes, count);
}
