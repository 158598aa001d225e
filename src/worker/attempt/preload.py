"""Imports the `preload` modules of a task, by way of a warm process if possible.

docs/internals/warm-starts.md describes the four roles: client, warm process, init and script.
Every role has only the rights of a task. `main` returns only in the process that runs the script.
The file must parse in Python 3.7, which starts cold.
"""

from __future__ import annotations

import gc
import json
import os
import select
import signal
import socket
import stat
import sys
import time

MESSAGE_BYTES_MAX = 192 * 1024
PRINTED_BYTES_MAX = 1024 * 1024
# A warm process hangs up if it is stale, or if the attempt that it started for is stopped.
TRIES_MAX = 3
SHARED_VARIABLES = {"QUORATE_NAMESPACE", "QUORATE_PROJECT_DIR"}

# From the kernel's headers. The two system calls have these numbers on every supported platform.
NEW_MOUNTS, NEW_USERS, NEW_PIDS = 0x20000, 0x10000000, 0x20000000
OPEN_TREE, MOVE_MOUNT = 428, 429
AT_FDCWD, AT_RECURSIVE, OPEN_TREE_CLONE, MOVE_MOUNT_F_EMPTY_PATH = -100, 0x8000, 1, 4
NO_SUID_DEV_EXEC, REMOUNT_READ_ONLY = 0xE, 0x21
PR_SET_DUMPABLE, PR_CAPBSET_DROP, CAPABILITY_VERSION_3 = 4, 24, 0x20080522


class Cold(Exception):
    """The reason why an attempt cannot be forked."""


def main() -> str:
    """Returns the path of the script, once this process is ready to run it."""
    source, settings, modules, *folders = sys.argv[1:]
    workspace = os.path.dirname(source) + "/"
    sys.argv[:] = [workspace + "script"]
    keeper = take_stdin()
    if keeper and settings == "warm":
        serve(keeper, workspace, modules, folders)
        return sys.argv[0]
    try:
        run_forked(keeper, json.loads(settings), [source, "warm", modules, *folders])
    except (Cold, OSError, ImportError) as reason:
        print(f"quorate: cold start: {reason}", file=sys.stderr, flush=True)
    if keeper:
        keeper.close()
    import_all(modules, folders)
    return sys.argv[0]


def take_stdin() -> socket.socket | None:
    if not stat.S_ISSOCK(os.fstat(0).st_mode):
        return None
    keeper = socket.socket(fileno=os.dup(0))
    keeper.setblocking(True)
    with open(os.devnull, "rb") as null:
        os.dup2(null.fileno(), 0)
    return keeper


def import_all(modules: str, folders: list[str]) -> None:
    at = [folder.endswith("-packages") for folder in [*sys.path, "-packages"]].index(True)
    # See `LAST` in `task/python/inline.rs`.
    if any(folder.endswith("//") for folder in folders):
        at = len(sys.path)
    sys.path[at:at] = folders
    for finder in sys.meta_path:
        if hasattr(finder, "warn_about_hidden_modules"):
            finder.warn_about_hidden_modules()
    for module in modules.split(","):
        __import__(module)


def send(peer: socket.socket, message: dict, *fds: int) -> None:
    """Sends a message. A peer that has hung up is noticed by the next `receive`."""
    text = json.dumps(message, ensure_ascii=False).encode(errors="surrogatepass")
    try:
        socket.send_fds(peer, [text], fds)
    except ConnectionError:
        pass


def receive(peer: socket.socket) -> tuple[dict, list[int]]:
    """Returns a message and its descriptors. The message is empty if the peer has hung up."""
    try:
        text, fds, _, _ = socket.recv_fds(peer, MESSAGE_BYTES_MAX, 3)
    except ConnectionResetError:
        # The peer left a message unread. Its own last message may still be waiting.
        return receive(peer)
    message = json.loads(text or b"{}")
    if "cold" in message:
        raise Cold(message["cold"])
    return message, fds


def give_up(peer: socket.socket, reason: object) -> None:
    try:
        send(peer, {"cold": str(reason)})
    finally:
        os._exit(1)


def pair() -> tuple[socket.socket, socket.socket]:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    # A module may have set a default timeout.
    ours.setblocking(True)
    theirs.setblocking(True)
    return ours, theirs


def libc(name: str, *arguments: object) -> int:
    import ctypes

    words = [ctypes.c_long(it) if isinstance(it, int) else it for it in arguments]
    result = getattr(ctypes.PyDLL(None, use_errno=True), name)(*words)
    if result < 0:
        raise Cold(f"the kernel refused `{name}`: {os.strerror(ctypes.get_errno())}")
    return result


def read(path: str) -> str:
    with open(path, encoding="utf-8", errors="replace") as file:
        return file.read()


# The client: the process that the attempt's own sandbox starts.


def run_forked(keeper: socket.socket | None, settings: dict, arguments: list[str]) -> None:
    """Has the script run in a fork, and exits. Raises only if the script has not started."""
    if settings["cold"] or not keeper:
        raise Cold(settings["cold"] or "the worker's containment is not `pidns`")
    if not hasattr(socket, "send_fds") or not hasattr(os, "pidfd_open"):
        raise Cold("this Python has no `os.pidfd_open`; use 3.9 or later")
    workspace, temporary = os.path.dirname(arguments[0]) + "/", os.stat("/tmp")
    private = {name for name in os.environ if name.startswith("QUORATE_")} - SHARED_VARIABLES
    private.update(settings["private"])
    program = {
        "argv": [sys.executable, *settings["options"], *arguments],
        "env": sorted(it for it in os.environ.items() if it[0] not in private),
        "directory": os.getcwd(),
    }
    attempt = {"workspace": workspace, "env": dict(os.environ)}
    mount = clone_mount(workspace)
    try:
        for _ in range(TRIES_MAX):
            init, theirs = pair()
            with init, theirs:
                wanted = {"program": program, "temporary": temporary.st_ino}
                send(keeper, {"connect": wanted}, theirs.fileno())
                theirs.close()
                receive(keeper)
                send(init, attempt, mount, 1, 2)
                for pidfd in receive(init)[1]:
                    send(keeper, {"hold": None}, pidfd)
                    relay(keeper, init, receive(keeper)[0], pidfd)
    finally:
        os.close(mount)
    raise Cold("the files that the modules read keep changing")


def clone_mount(folder: str) -> int:
    """Returns a detached mount of a folder. A child makes it, since that needs new namespaces."""
    ours, theirs = pair()
    child = os.fork()
    if not child:
        try:
            os.chdir(folder)
            libc("unshare", NEW_USERS | NEW_MOUNTS)
            flags = OPEN_TREE_CLONE | AT_RECURSIVE
            send(theirs, {}, libc("syscall", OPEN_TREE, AT_FDCWD, b".", flags))
        except (Cold, OSError, ImportError) as error:
            send(theirs, {"cold": str(error)})
        finally:
            os._exit(0)
    theirs.close()
    os.waitpid(child, 0)
    with ours:
        for mount in receive(ours)[1]:
            return mount
    raise Cold("the worker does not allow user namespaces")


def relay(keeper: socket.socket, init: socket.socket, permit: dict, pidfd: int) -> None:
    """Starts the script, and passes on SIGTERM and the result. Never returns."""
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        signal.signal(signal.SIGTERM, lambda *_: send(init, {"stop": True}))
        send(init, permit)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        result, _ = receive(init)
        select.select([pidfd], [], [])
        send(keeper, result)
    finally:
        # The keeper replaces this status with the script's. A lost result is never a success.
        os.kill(os.getpid(), signal.SIGKILL)


# The warm process.


class Imports:
    """Imports the modules, and records what that depended on and what it changed."""

    def __init__(self, keeper: socket.socket, workspace: str, modules: str, folders: list[str]):
        self.keeper, self.workspace = keeper, workspace
        self.stamps: dict[str, object] = {}
        self.variables: set[str] = set()
        outputs = [os.memfd_create("stdout"), os.memfd_create("stderr")]
        for number, output in enumerate(outputs, 1):
            os.dup2(output, number)
            os.close(output)
        env, descriptors = dict(os.environ), open_files()
        self.watch(modules, folders)
        sys.stdout.flush()
        sys.stderr.flush()
        libc("fflush", None)
        self.printed = [os.pread(number, PRINTED_BYTES_MAX + 1, 0) for number in (1, 2)]
        self.variables -= set(env)
        self.changes = {
            name: os.environ.get(name)
            for name in {*env, *os.environ}
            if env.get(name) != os.environ.get(name)
        }
        self.directory = os.getcwd()
        self.own_modules = self.note_modules()
        own = [path for path in self.stamps if path.startswith(workspace)]
        self.digests = {path: digest(path) for path in own}
        for path in own:
            del self.stamps[path]
        gc.collect()
        # The collector would otherwise touch, and so copy, every page in every fork.
        gc.freeze()
        self.check(descriptors)

    def watch(self, modules: str, folders: list[str]) -> None:
        events = {"open", "os.mkdir", "os.remove", "os.rename"}
        kind = type(os.environ)
        lookup = kind.__getitem__

        def on_event(event: str, arguments: tuple) -> None:
            if event in events and not isinstance(arguments[0], int):
                is_write = event != "open" or arguments[2] & (os.O_WRONLY | os.O_RDWR)
                path = os.path.abspath(os.fsdecode(arguments[0]))
                # Skip the calls that will fail, such as `mkdir` of a folder that exists.
                if event == "open" or os.path.lexists(path) != (event == "os.mkdir"):
                    self.note_file(path, bool(is_write))

        def on_lookup(environ: os._Environ, name: str) -> str:
            self.variables.add(os.fsdecode(name))
            return lookup(environ, name)

        sys.addaudithook(on_event)
        kind.__getitem__ = on_lookup  # type: ignore[method-assign, assignment]
        try:
            import_all(modules, folders)
        except BaseException as error:
            raise Cold(f"the import raised {type(error).__name__} in the warm process") from error
        finally:
            events.clear()
            kind.__getitem__ = lookup  # type: ignore[method-assign]

    def note_file(self, path: str, is_write: bool = False) -> None:
        folder, is_cache, name = path.partition("/__pycache__")
        if is_write:
            if path.startswith(self.workspace) and not is_cache:
                # Exit before the write, because the first attempt will repeat the import here.
                name = os.path.basename(path)
                give_up(self.keeper, f"a module writes {name} in the task's directory")
        elif path.startswith(self.workspace) or not path.startswith(("/proc/", "/sys/", "/dev/")):
            path = folder + name.split(".")[0] + ".py" if is_cache else path
            if path not in self.stamps:
                self.stamps[path] = stamp(path)

    def note_modules(self) -> list[dict]:
        """Notes extension modules and installed packages. Returns the modules of the project."""
        for path in [sys.executable, *(it for it in sys.path if str(it).endswith("-packages"))]:
            self.note_file(str(path))
        own = []
        for module in list(sys.modules.values()):
            if issubclass(type(module), type(sys)):
                # An ordinary lookup would load a lazy module.
                names = object.__getattribute__(module, "__dict__")
                if isinstance(names.get("__file__"), str):
                    self.note_file(names["__file__"])
                    if names["__file__"].startswith(self.workspace):
                        own.append(names)
        return own

    def check(self, descriptors: set[str]) -> None:
        """Raises if forks would lack something that the imports left, or would share it."""
        if signal.getsignal(signal.SIGCHLD) != signal.SIG_DFL:
            raise Cold("a module handles SIGCHLD")
        # Libraries such as OpenBLAS stop their threads at a fork, and start them again on demand.
        os.waitpid(libc("fork") or os._exit(0), 0)
        if has_threads():
            raise Cold("a module leaves a thread running")
        if set(other_processes()) - {"1", "2"}:
            raise Cold("a module leaves a process running")
        for path in open_files() - descriptors - {"/dev/urandom"}:
            raise Cold(f"a module leaves {path} open")
        for line in read("/proc/self/maps").splitlines():
            if line.split()[1][1::2] == "ws" or self.workspace in line:
                raise Cold("a module maps shared memory, or a file of the project")
        if max(map(len, self.printed)) > PRINTED_BYTES_MAX:
            raise Cold("the modules print more than 1 MiB")

    def are_stale(self) -> bool:
        return any(stamp(path) != known for path, known in self.stamps.items())

    def adapt(self, attempt: dict) -> None:
        """Makes this process look as if the attempt had imported the modules."""

        def moved(text: str) -> str:
            return str(text).replace(self.workspace, attempt["workspace"])

        for name in sorted(self.variables & set(attempt["env"])):
            raise Cold(f"a module reads ${name}, which a warm process does not get")
        for path, known in self.digests.items():
            if digest(moved(path)) != known:
                raise Cold(f"a module reads {os.path.basename(path)}, which varies by attempt")
        os.environ.update(attempt["env"])
        for name, value in self.changes.items():
            os.environ.pop(name, None)
            if value is not None:
                os.environ[name] = moved(value)
        os.chdir(moved(self.directory))
        sys.argv[:] = [attempt["workspace"] + "script"]
        sys.path[:] = map(moved, sys.path)
        for path in [it for it in sys.path_importer_cache if str(it).startswith(self.workspace)]:
            del sys.path_importer_cache[path]
        for names in self.own_modules:
            names["__file__"] = moved(names["__file__"])
            if isinstance(names.get("__path__"), list):
                names["__path__"][:] = map(moved, names["__path__"])


def stamp(path: str) -> object:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns


def digest(path: str) -> bytes | None:
    from hashlib import sha256

    if not os.path.isfile(path):
        return None
    state = sha256()
    with open(path, "rb") as file:
        for block in iter(lambda: file.read(65536), b""):
            state.update(block)
    return state.digest()


def open_files() -> set[str]:
    links = [f"/proc/self/fd/{fd}" for fd in os.listdir("/proc/self/fd")]
    targets = [os.readlink(link) for link in links if os.path.islink(link)]
    # A copy of stdout would not lead to the attempt's log.
    return {f"a copy of {it}" if targets.count(it) > 1 else it for it in targets} - {
        f"a copy of {os.devnull}"
    }


def has_threads() -> bool:
    # A thread that was joined stays listed for a moment. jemalloc works without its own.
    for _ in range(20):
        names = map(name_of, os.listdir("/proc/self/task"))
        if sum(name not in (None, "jemalloc_bg_thd") for name in names) == 1:
            return False
        time.sleep(0.01)
    return True


def name_of(pid: str) -> str | None:
    """Returns the name of a process or thread, unless it has exited."""
    try:
        name, _, fields = read(f"/proc/{pid}/stat").partition("(")[2].rpartition(") ")
    except OSError:
        return None
    return None if fields.startswith("Z") else "".join(c if c.isprintable() else "?" for c in name)


def other_processes() -> dict[str, str]:
    pids = [it for it in os.listdir("/proc") if it.isdigit() and int(it) != os.getpid()]
    return {pid: name for pid, name in zip(pids, map(name_of, pids)) if name is not None}


def is_in_own_session(pid: str) -> bool:
    try:
        return os.getsid(int(pid)) == os.getsid(0)
    except ProcessLookupError:
        return False


def serve(keeper: socket.socket, workspace: str, modules: str, folders: list[str]) -> None:
    """Forks an init for each client. Returns only in the process that runs a script."""
    # Every script has pid 2. Libraries notice a fork, and reseed, only if their pid changes.
    if os.fork():
        os._exit(0)
    try:
        # Load these before a file of the project can be mistaken for them.
        __import__("ctypes")
        __import__("hashlib")
        imports = Imports(keeper, workspace, modules, folders)
        send(keeper, {"ready": None})
        while True:
            fds = receive(keeper)[1]
            if not fds or imports.are_stale():
                # The client asks again at once, and must not be sent here.
                keeper.close()
                os._exit(0)
            with socket.socket(fileno=fds[0]) as client:
                client.setblocking(True)
                if fork_attempt(keeper, client, imports):
                    return
    except BaseException as error:  # noqa: BLE001 - only a script may return from here
        give_up(keeper, error)


def fork_attempt(keeper: socket.socket, client: socket.socket, imports: Imports) -> bool:
    """Returns whether this process runs the script."""
    ours, theirs = pair()
    # Python's fork handlers may start threads, so only the script's own fork runs them.
    child = libc("fork")
    if child:
        theirs.close()
        with ours:
            if ours.recv(1):
                map_users(child)
                ours.send(b".")
        os.waitpid(child, 0)
        return False
    try:
        keeper.close()
        ours.close()
        status = read("/proc/self/status")
        libc("unshare", NEW_USERS | NEW_MOUNTS | NEW_PIDS)
        with theirs:
            if not (theirs.send(b".") and theirs.recv(1)) or libc("fork"):
                os._exit(0)
        run_init(client, imports, status)
    except BaseException as error:  # noqa: BLE001 - only a script may return from here
        give_up(client, error)
    return True


def map_users(pid: int) -> None:
    """Makes every user and group in the child's namespace the same as in ours."""
    for name in ("uid_map", "gid_map"):
        ranges = map(str.split, read(f"/proc/self/{name}").splitlines())
        with open(f"/proc/{pid}/{name}", "w", encoding="ascii") as file:
            file.write("".join(f"{first} {first} {count}\n" for first, _, count in ranges))


# The init: PID 1 of one attempt's namespaces. It is the first to read anything of the attempt.


def run_init(client: socket.socket, imports: Imports, status: str) -> None:
    """Returns only in the child that runs the script."""
    attempt, (mount, *pipes) = receive(client)
    mount_workspace(mount, attempt["workspace"].rstrip("/"), imports.workspace.rstrip("/"))
    restore_capabilities(status)
    os.setsid()
    imports.adapt(attempt)
    pidfd = os.pidfd_open(1)
    send(client, {}, pidfd)
    os.close(pidfd)
    # The script starts only once the keeper can kill this namespace.
    grace = receive(client)[0]["leftover_grace"] / 1000
    for number, pipe in enumerate(pipes, 1):
        os.dup2(pipe, number)
        os.close(pipe)
    # This keeps the script from tracing its init.
    libc("prctl", PR_SET_DUMPABLE, 0, 0, 0, 0)
    script = os.fork()
    if script:
        send(client, {"ended": supervise(client, script, grace)})
        os._exit(0)
    libc("prctl", PR_SET_DUMPABLE, 1, 0, 0, 0)
    os.setpgid(0, 0)
    for number, printed in enumerate(imports.printed, 1):
        with open(number, "wb", closefd=False) as output:
            output.write(printed)
    # Unlike `random`, NumPy would give every fork the same numbers.
    if "numpy.random" in sys.modules:
        sys.modules["numpy.random"].seed()


def mount_workspace(mount: int, workspace: str, imported_from: str) -> None:
    parent = os.fsencode(os.path.dirname(workspace))
    libc("mount", b"quorate", parent, b"tmpfs", NO_SUID_DEV_EXEC, b"mode=755,size=64k")
    os.mkdir(workspace)
    # A path that a module has stored must lead to this attempt's files.
    if imported_from != workspace:
        os.symlink(workspace, imported_from)
    libc("mount", None, parent, None, NO_SUID_DEV_EXEC | REMOUNT_READ_ONLY, None)
    target = os.fsencode(workspace)
    libc("syscall", MOVE_MOUNT, mount, b"", AT_FDCWD, target, MOVE_MOUNT_F_EMPTY_PATH)
    os.close(mount)
    libc("mount", b"proc", b"/proc", b"proc", NO_SUID_DEV_EXEC, None)


def restore_capabilities(status: str) -> None:
    """Drops the capabilities that came with the user namespace. `status` is from before it."""
    import ctypes

    lines = [line.split(":") for line in status.splitlines() if line.startswith("Cap")]
    sets = {name: int(value, 16) for name, value in lines}
    for capability in range(int(read("/proc/sys/kernel/cap_last_cap")) + 1):
        if not sets["CapBnd"] >> capability & 1:
            libc("prctl", PR_CAPBSET_DROP, capability, 0, 0, 0)
    words = [sets[name] >> shift for shift in (0, 32) for name in ("CapEff", "CapPrm", "CapInh")]
    libc("capset", (ctypes.c_uint32 * 2)(CAPABILITY_VERSION_3, 0), (ctypes.c_uint32 * 6)(*words))


def supervise(client: socket.socket, script: int, grace: float) -> dict:
    """Waits for the attempt's processes as a sandbox does. Any that remain die with the init."""
    woken, wake = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals() - {signal.SIGCHLD})
    result: dict = {"was_stopped": False, "killed": 0, "killed_names": []}
    kill_at = None
    ready: list = []
    while True:
        try:
            pid, status, used = os.wait4(-1, os.WNOHANG)
        except ChildProcessError:
            return result
        if pid == script and "status" not in result:
            code = os.waitstatus_to_exitcode(status)
            result["status"] = {"Signal": -code} if code < 0 else {"Code": code}
            result["usage"] = [int(used.ru_utime * 1e6), int(used.ru_stime * 1e6), used.ru_maxrss]
            kill_at = None if result["was_stopped"] else time.monotonic() + grace
        if pid:
            continue
        if client.fileno() in ready:
            if not receive(client)[0]:
                os._exit(1)
            result["was_stopped"] = True
            os.kill(-1, signal.SIGTERM)
        left = None if kill_at is None else kill_at - time.monotonic()
        if left is not None and left <= 0:
            others = other_processes()
            result["killed"] = max(len(others), 1)
            result["killed_names"] = sorted(set(others.values()))[:5]
            working = [pid for pid, name in others.items() if name != "sleep"]
            return {**result, "has_killed_job": any(map(is_in_own_session, working))}
        ready = select.select([client.fileno(), woken], [], [], left)[0]
        if woken in ready:
            os.read(woken, 4096)
