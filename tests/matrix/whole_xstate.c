/* Lets User-mode Linux 6.1 run on processors with AMX. It is preloaded into the guest's kernel.
 *
 * The host accepts only a whole extended register state, and the guest's kernel has room for less. So the rest of the
 * state stays as it is. The guest does not use those registers.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <string.h>
#include <sys/uio.h>

constexpr int GETREGSET = 0x4204;
constexpr int SETREGSET = 0x4205;

static long (*real_ptrace)(int, int, void *, void *);
static char state[1 << 16];

[[gnu::constructor]] static void find_ptrace() { real_ptrace = dlsym(RTLD_NEXT, "ptrace"); }

long ptrace(int request, int pid, void *kind, void *data) {
    struct iovec *given = data, whole = {state, sizeof state};
    if (request != SETREGSET || (long)kind != NT_X86_XSTATE)
        return real_ptrace(request, pid, kind, data);
    if (real_ptrace(GETREGSET, pid, kind, &whole))
        return -1;
    memcpy(state, given->iov_base, given->iov_len < whole.iov_len ? given->iov_len : whole.iov_len);
    return real_ptrace(SETREGSET, pid, kind, &whole);
}
