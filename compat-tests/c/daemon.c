/* A classic daemon: rsl_init with a relative path, then fork, another working directory and no inherited file, then the start.
   A third argument is a file that takes the place of standard error, after the log has become impossible to open. */
#define _GNU_SOURCE
#include "check.h"

#include <fcntl.h>
#include <sys/wait.h>
#include <unistd.h>

int main(int count, char **words)
{
    CHECK(count == 3 || count == 4);
    rsl_init_params params;
    memset(&params, 0, sizeof params);
    params.struct_size = sizeof params;
    params.log_path = "diagnostics";
    SAME(rsl_init(&params), RSL_OK);
    pid_t child = fork();
    CHECK(child >= 0);
    if (child > 0) {
        int status = 0;
        CHECK(waitpid(child, &status, 0) == child && WIFEXITED(status));
        _exit(WEXITSTATUS(status));
    }
    if (count == 4) {
        CHECK(rename("diagnostics", "moved") == 0 && creat("diagnostics", 0600) >= 0);
        CHECK(dup2(creat(words[3], 0600), 2) == 2);
    }
    CHECK(chdir("/") == 0);
    for (int descriptor = 3; descriptor < 64; descriptor++) {
        close(descriptor);
    }

    static app self;
    rsl_callbacks table = app_callbacks();
    SAME(rsl_machine_create(&table, &self, &self.machine), RSL_OK);
    rsl_spawn threads = app_threads();
    app_start(&self, words[1], atoi(words[2]), &threads);
    SAME(rsl_machine_unload(self.machine), RSL_OK);
    rsl_machine_destroy(self.machine);
    rsl_shutdown();
    puts("done");
    return 0;
}
