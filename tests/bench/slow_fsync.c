// Runs a command with a delay before each fsync and fdatasync of it and of its descendants.
// Usage: slow-fsync MICROSECONDS COMMAND [ARGUMENT...]
//
// A seccomp filter hands those two system calls to a supervisor, which lets each continue after the
// delay. Unlike LD_PRELOAD, this also reaches Go programs such as etcd. Unlike ptrace, it does not
// slow down the start of a process. The command keeps this process id. Needs Linux 5.5.

#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

// The number of calls that can be delayed at the same time.
enum { THREADS = 16 };

static int listener;
static useconds_t delay;

// Only one thread waits for the next call, so that a call does not wake them all.
static pthread_mutex_t receiving = PTHREAD_MUTEX_INITIALIZER;

static _Noreturn void fail(const char *step) {
    perror(step);
    exit(1);
}

static void *supervise(void *unused) {
    (void)unused;
    for (;;) {
        struct seccomp_notif call = {0};
        pthread_mutex_lock(&receiving);
        int error = ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) ? errno : 0;
        pthread_mutex_unlock(&receiving);
        // A signal can interrupt the caller at any time. It then makes a new call.
        if (error == ENOENT || error == EINTR) continue;
        if (error) _exit(1);
        usleep(delay);
        struct seccomp_notif_resp go = {.id = call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &go) && errno != ENOENT) _exit(1);
    }
    return NULL;
}

static int install_filter(void) {
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {.len = sizeof steps / sizeof *steps, .filter = steps};
    // Without SPEC_ALLOW, some kernels turn on mitigations that slow down the whole process.
    unsigned flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) return -1;
    return (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
}

int main(int count, char **arguments) {
    if (count < 3) {
        fputs("usage: slow-fsync MICROSECONDS COMMAND [ARGUMENT...]\n", stderr);
        return 2;
    }
    delay = (useconds_t)atoi(arguments[1]);
    listener = install_filter();
    if (listener < 0) fail("seccomp");
    pid_t command = getpid(), supervisor = fork();
    if (supervisor < 0) fail("fork");
    if (supervisor > 0) {
        close(listener);
        execvp(arguments[2], arguments + 2);
        fail(arguments[2]);
    }
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) || getppid() != command) return 1;
    // The default slack would add 50 microseconds to each delay.
    prctl(PR_SET_TIMERSLACK, 1);
    for (int started = 1; started < THREADS; started++) {
        pthread_t thread;
        if ((errno = pthread_create(&thread, NULL, supervise, NULL))) fail("pthread_create");
    }
    supervise(NULL);
}
