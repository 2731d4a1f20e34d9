/* A daemon that turns TLS on and serves its metrics before it forks. The arguments are the directory, the port, the
   thumbprint of the certificate in RSL_TLS_CERTS, and "stay" if the parent waits for the child. */
#define _GNU_SOURCE
#include "check.h"

#include <arpa/inet.h>
#include <glob.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

/* The system cuts a thread's name to 15 bytes. */
static int watches_certificates(void)
{
    glob_t threads;
    CHECK(glob("/proc/self/task/*/comm", 0, NULL, &threads) == 0);
    int found = 0;
    for (size_t at = 0; at < threads.gl_pathc; at++) {
        char name[32] = "";
        FILE *file = fopen(threads.gl_pathv[at], "r");
        if (file != NULL) {
            found |= fgets(name, sizeof name, file) != NULL && strcmp(name, "rsl-certificate\n") == 0;
            fclose(file);
        }
    }
    globfree(&threads);
    return found;
}

static void check_health(uint16_t port)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int client = socket(AF_INET, SOCK_STREAM, 0);
    CHECK(connect(client, (struct sockaddr *)&address, sizeof address) == 0);
    CHECK(dprintf(client, "GET /healthz HTTP/1.1\r\n\r\n") > 0);
    char answer[13] = "";
    SAME(recv(client, answer, sizeof answer - 1, MSG_WAITALL), sizeof answer - 1);
    CHECK(strcmp(answer, "HTTP/1.1 200") == 0);
    close(client);
}

int main(int count, char **words)
{
    CHECK(count == 4 || count == 5);
    uint16_t port = 0;
    SAME(rsl_tls_set_thumbprints(words[3], NULL, 0, 0), RSL_OK);
    SAME(rsl_metrics_listen("127.0.0.1:0", &port), RSL_OK);
    pid_t child = fork();
    CHECK(child >= 0);
    if (child > 0) {
        CHECK(count == 4 || waitpid(child, NULL, 0) == child);
        _exit(0);
    }
    /* Nobody could end this child if it hung. */
    alarm(120);

    static app self;
    rsl_callbacks table = app_callbacks();
    SAME(rsl_machine_create(&table, &self, &self.machine), RSL_OK);
    rsl_spawn threads = app_threads();
    app_start(&self, words[1], atoi(words[2]), &threads);
    WAIT_FOR(watches_certificates());
    check_health(port);
    SAME(rsl_machine_unload(self.machine), RSL_OK);
    rsl_machine_destroy(self.machine);
    rsl_shutdown();
    puts("done");
    return 0;
}
