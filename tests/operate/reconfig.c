// Asks for reconfigurations with Apache's C client. reconfig.py describes the lines that it reads and prints.

#define THREADED
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

static atomic_int fired;

static void watch(zhandle_t *handle, int type, int state, const char *path, void *context) {
    (void)handle, (void)state, (void)path, (void)context;
    if (type == ZOO_CHANGED_EVENT) fired = 1;
}

static void ask(char *words[6]) {
    char text[4096];
    int length = sizeof text;
    struct Stat stat;
    fired = 0;
    zhandle_t *handle = zookeeper_init(words[0], watch, 30000, NULL, NULL, 0);
    if (words[1]) zoo_add_auth(handle, "digest", words[1], strlen(words[1]), NULL, NULL);
    int code = zoo_getconfig(handle, 1, text, &length, &stat);
    length = sizeof text;
    if (code == ZOK) code = zoo_reconfig(handle, words[2], words[3], words[4], atoll(words[5]), text, &length, &stat);
    printf("= %d", code);
    if (code == ZOK) {
        for (int waited = 0; !fired && waited < 2000; waited++) usleep(10000);
        printf(" %d %d %llx ", fired, stat.version, (long long)stat.mzxid);
        for (int at = 0; at < length; at++) putchar(text[at] == '\n' ? ' ' : text[at]);
    }
    zookeeper_close(handle);
    putchar('\n');
    fflush(stdout);
}

int main(void) {
    char line[4096], *words[6];
    while (fgets(line, sizeof line, stdin)) {
        char *rest = line;
        for (int at = 0; at < 6; at++) {
            words[at] = strsep(&rest, "\t");
            if (!strcmp(words[at], "-")) words[at] = NULL;
        }
        ask(words);
    }
}
