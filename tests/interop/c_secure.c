/* The C client with TLS or SASL. It makes a znode that only it may use, and prints "question: answer" for each step.
 *
 *     c_secure ADDRESS ZNODE tls AUTHORITY,CERTIFICATE,KEY,PASSWORD
 *     c_secure ADDRESS ZNODE MECHANISM HOST [USER PASSWORD_FILE]
 */
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "zookeeper.h"

/* A ping after a third of the session's time would wake a client that is stuck. Patience ends before that. */
enum { SESSION_MS = 40000, PATIENCE_SECONDS = 30, BYTES = 100000, AT_ONCE = 50 };

static sem_t heard;

static void on_event(zhandle_t *, int type, int, const char *, void *) {
    if (type == ZOO_CHANGED_EVENT) sem_post(&heard);
}

static void on_stat(int code, const struct Stat *, const void *) {
    if (code == ZOK) sem_post(&heard);
}

/* How many of so many answers and events come in time. */
static int hear(int wanted) {
    struct timespec deadline = {time(NULL) + PATIENCE_SECONDS, 0};
    int count = 0;
    while (count < wanted && sem_timedwait(&heard, &deadline) == 0) count++;
    return count;
}

static void work(zhandle_t *zh, const char *path) {
    static char data[BYTES], found[BYTES];
    int length = BYTES;
    struct ACL_vector acl = {0};
    struct Stat stat;
    memset(data, 'x', BYTES);
    printf("creates: %s\n", zerror(zoo_create(zh, path, data, BYTES, &ZOO_CREATOR_ALL_ACL, 0, NULL, 0)));
    zoo_get_acl(zh, path, &acl, &stat);
    printf("owner:");
    for (int i = 0; i < acl.count; i++) printf(" %s:%s", acl.data[i].id.scheme, acl.data[i].id.id);
    int code = zoo_get(zh, path, 1, found, &length, &stat);
    printf("\nreads: %s\n", code == ZOK && memcmp(data, found, BYTES) ? "other data" : zerror(code));
    /* With TLS the library reads one frame and waits for the socket again: it overlooks a second frame in the same record. */
    zoo_aset(zh, path, "", 0, -1, on_stat, NULL);
    printf("event and answer: %d\n", hear(2));
    for (int i = 0; i < AT_ONCE; i++) zoo_aexists(zh, path, 0, on_stat, NULL);
    printf("answers to many at once: %d\n", hear(AT_ONCE));
}

int main(int count, char **words) {
    zhandle_t *zh;
    int code;
    signal(SIGPIPE, SIG_IGN);
    sem_init(&heard, 0, 0);
    if (strcmp(words[3], "tls") == 0) {
        struct Stat stat;
        zh = zookeeper_init_ssl(words[1], words[4], on_event, SESSION_MS, NULL, NULL, 0);
        /* No event tells of a refusal, but a request fails. */
        code = zoo_exists(zh, "/", 0, &stat);
    } else {
        zoo_sasl_params_t login = {"zookeeper", words[4], words[3], count > 5 ? zoo_sasl_make_basic_callbacks(words[5], NULL, words[6]) : NULL};
        sasl_client_init(NULL);
        zh = zookeeper_init_sasl(words[1], on_event, SESSION_MS, NULL, NULL, 0, NULL, &login);
        /* Here only the state tells. */
        while (zoo_state(zh) != ZOO_CONNECTED_STATE && zoo_state(zh) != ZOO_AUTH_FAILED_STATE) usleep(10000);
        code = zoo_state(zh) == ZOO_CONNECTED_STATE ? ZOK : ZAUTHFAILED;
    }
    printf("starts: %s\n", zerror(code));
    if (code == ZOK) work(zh, words[2]);
    /* The library's thread still runs, and must not see OpenSSL tidy up. */
    fflush(stdout);
    _Exit(0);
}
