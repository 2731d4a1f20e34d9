// A member in an ordinary daemon: its main thread ends, its standard streams are closed, and a forked worker outlives it.
#pragma once
#include "states.h"

#ifdef __linux__
#include <pthread.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

// Runs on a second thread, after the main thread has ended. The worker lives until the other end of its pipe is closed.
[[noreturn]] inline void serve_and_die(const Replica& bank, int worker_pipe) {
    CHECK(soon([] { return !std::filesystem::exists("/proc/self/fd/0"); }));
    CHECK(bank.write(add(1)).get().value == 1 && !bank.checkpoint().get().empty() && bank.write(add(1)).get().value == 2);
    for (int stream = 0; stream < 3; ++stream) {
        struct stat taken {};
        CHECK(fstat(stream, &taken) != 0 || !S_ISREG(taken.st_mode));
    }
    if (char none = 0; fork() == 0) _exit(static_cast<int>(read(worker_pipe, &none, 1)));
    _exit(0);
}

inline void in_a_daemon() {
    int ends[2];
    CHECK(pipe(ends) == 0);
    const pid_t service = fork();
    if (service == 0) {
        for (int unused : {0, 1, 2, ends[1]}) close(unused);
        std::thread(serve_and_die, std::ref(*new Replica(Replica::start(marked_founder(1, 1)).value())), ends[0]).detach();
        pthread_exit(nullptr);
    }
    int status = -1;
    CHECK(waitpid(service, &status, 0) == service && status == 0);
    const Replica bank = Replica::start(founder(1, 1)).value();
    CHECK(bank.write(add(1)).get().value == 3);
    close(ends[1]);
}
#endif
