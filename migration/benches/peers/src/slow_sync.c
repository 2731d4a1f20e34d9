// Simulates a device for each process, on top of tmpfs: a sync takes 1 ms, and delays no other process.

#include <errno.h>
#include <time.h>

int fdatasync(int file) {
    (void)file;
    struct timespec left = {0, 1000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
    return 0;
}

int fsync(int file) { return fdatasync(file); }
