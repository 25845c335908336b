"""Runs the real kerf on the lab's stand-in kernel.

usage: harness.py LAB_DIRECTORY [ARGUMENT OF KERF]...

kerf's system calls for Multikernel Linux, and its writes to that file system, become calls of kernel.go. Docker and
daxfs are replaced by directories. real.go starts this program, and puts the package kerf beside it.
"""

import base64
import builtins
import contextlib
import ctypes
import errno
import fcntl
import importlib
import json
import os
import platform
import signal
import socket
import struct
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import IO, Any

CAP_SYS_BOOT = 22
SYS_KEXEC_FILE_LOAD, SYS_REBOOT = {"x86_64": (320, 169), "aarch64": (294, 142)}[platform.machine()]

# From the kernel's linux/kexec.h and linux/reboot.h.
KEXEC_FILE_UNLOAD = 0x01
KEXEC_FILE_MK_OPEN = 0x40
IOCTL_START = 0x4018B901
IOCTL_HALT = 0x4008B902
IOCTL_INFO = 0xC020B903
IOCTL_CMDLINE = 0xC010B905
STATES = {"ready": 0, "loaded": 1, "failed": 1, "starting": 2, "active": 3}
REBOOT_COMMANDS = {0x4D4B4C49: "start", 0x4D4B4C48: "kill", 0x4D4B4C46: "kill --force"}

CONTROL_FILES = {"/sys/fs/multikernel/device_tree": "pool", "/sys/fs/multikernel/overlays/new": "overlay"}


class Kernel:
    """The interface of Multikernel Linux, as kerf uses it."""

    def __init__(self, lab: Path) -> None:
        self.lab = lab
        self.instances: dict[int, int] = {}  # IDs by descriptor
        self.root = ""  # the directory that kerf has packed for the next load

    def call(self, name: str, **fields: object) -> str:
        """Make a call of kernel.go, and return its text. An errno becomes an OSError."""
        request = {"method": "Host.Kernel", "params": [{"Name": name, **fields}], "id": 0}
        with self.signals_deferred(), socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.lab / "socket"))
            connection.sendall(json.dumps(request).encode())
            with connection.makefile() as replies:
                result = json.loads(replies.readline())["result"]
        if result["Errno"]:
            raise OSError(result["Errno"], os.strerror(result["Errno"]))
        return str(result["Text"])

    @contextlib.contextmanager
    def signals_deferred(self) -> Iterator[None]:
        """Deliver SIGINT and SIGTERM only after the call, because they do not end a real system call either."""
        caught: list[int] = []

        def note(number: int, _frame: object) -> None:
            caught.append(number)
            (self.lab / "signalled").touch()

        handlers = {number: signal.signal(number, note) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
            for pending in caught:
                signal.raise_signal(pending)

    def kexec_file_load(self, _kernel: int, initrd: int, _length: int, cmdline: bytes | None, flags: int) -> int:
        instance = (flags >> 16) & 0x7FFF
        if flags & KEXEC_FILE_UNLOAD:
            self.call("unload", ID=instance)
            return 0
        if not flags & KEXEC_FILE_MK_OPEN:
            path = f"/proc/{os.getpid()}/fd/{initrd}" if initrd >= 0 else ""
            line = ctypes.string_at(cmdline).decode() if cmdline else ""
            self.call("load", ID=instance, Cmdline=line, Initrd=path, Root=self.root)
        descriptor = os.memfd_create("instance")
        self.instances[descriptor] = instance
        return descriptor

    def reboot(self, _magic: int, _magic2: int, command: int, argument: Any) -> int:
        instance = ctypes.cast(argument, ctypes.POINTER(ctypes.c_int)).contents.value
        self.call(REBOOT_COMMANDS[command], ID=instance)
        return 0

    def ioctl(self, descriptor: int, request: int, argument: bytearray) -> int:
        instance = self.instances[descriptor]
        if request == IOCTL_START:
            _, _, address, _, _ = struct.unpack("=IIQII", argument)
            self.call("start", ID=instance, Cmdline=ctypes.string_at(address).decode() if address else "")
        elif request == IOCTL_HALT:
            force, milliseconds = struct.unpack("=II", argument)
            self.call("kill --force" if force else "kill", ID=instance, Wait=milliseconds * 1_000_000)
        elif request == IOCTL_INFO:
            struct.pack_into("=I", argument, 4, STATES[self.call("status", ID=instance)])
        else:
            address, size, _ = struct.unpack("=QII", argument)
            (ctypes.c_char * size).from_address(address).value = self.call("cmdline", ID=instance).encode()
        return 0

    @contextlib.contextmanager
    def control_file(self, name: str) -> Iterator[IO[bytes]]:
        """Collect a device tree, and apply it when kerf closes the file."""
        with tempfile.TemporaryFile(dir=self.lab) as file:
            yield file
            file.seek(0)
            self.call(name, Tree=base64.b64encode(file.read()).decode())


def replace(module: str, name: str, value: object) -> None:
    """Replace a function. It is an error if a newer kerf has none of that name."""
    target = importlib.import_module(module)
    getattr(target, name)
    setattr(target, name, value)


def replace_system_calls(kernel: Kernel) -> None:
    real_library = ctypes.CDLL
    real_ioctl: Callable[..., Any] = fcntl.ioctl
    real_open: Callable[..., Any] = builtins.open
    calls: dict[int, Callable[..., int]] = {SYS_KEXEC_FILE_LOAD: kernel.kexec_file_load, SYS_REBOOT: kernel.reboot}

    def syscall(number: int, *arguments: object) -> int:
        try:
            return calls[number](*arguments)
        except OSError as error:
            ctypes.set_errno(error.errno or errno.EIO)
            return -1

    def library(name: str | None, *arguments: Any, **options: Any) -> object:
        return real_library(name, *arguments, **options) if name else SimpleNamespace(syscall=syscall)

    def ioctl(descriptor: int, request: int, *arguments: Any) -> object:
        is_ours = request in (IOCTL_START, IOCTL_HALT, IOCTL_INFO, IOCTL_CMDLINE)
        return (kernel.ioctl if is_ours else real_ioctl)(descriptor, request, *arguments)

    def open_file(path: object, mode: str = "r", *arguments: Any, **options: Any) -> object:
        if mode == "wb" and str(path) in CONTROL_FILES:
            return kernel.control_file(CONTROL_FILES[str(path)])
        return real_open(path, mode, *arguments, **options)

    replace("ctypes", "CDLL", library)
    replace("fcntl", "ioctl", ioctl)
    replace("builtins", "open", open_file)
    if hasattr(importlib.import_module("kerf.show.main"), "read_proc_kimage"):  # up to 0.5.0
        replace("kerf.show.main", "read_proc_kimage", lambda: kernel.call("kimage"))


def replace_images(kernel: Kernel) -> None:
    def extract_image(image: str, _instance: str) -> tuple[str, list[str], None]:
        return str(kernel.lab / "images" / image), ["/bin/sh"], None

    def create_daxfs_image(directory: str, _instance: str) -> object:
        kernel.root = os.path.abspath(directory)
        return SimpleNamespace(phys_addr=0x100000000, size=64 << 20)  # daxfsRoot of boot.go

    replace("kerf.docker.image", "extract_image", extract_image)
    replace("kerf.daxfs", "create_daxfs_image", create_daxfs_image)


def may_boot_a_kernel() -> bool:
    """Report whether this process has CAP_SYS_BOOT, or can get it back."""
    rows = [line.split() for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("Cap")]
    return any(int(capabilities, 16) & (1 << CAP_SYS_BOOT) for _, capabilities in rows)


def refuse_vsock(event: str, arguments: tuple[object, ...]) -> None:
    """Keep `kerf exec` from the machine's own vsock. Python calls this before it makes a socket."""
    if event == "socket.__new__" and arguments[1] == socket.AF_VSOCK:
        raise OSError(errno.EAFNOSUPPORT, "the stand-in kernel has no vsock for kerf")


def main() -> None:
    if may_boot_a_kernel():
        sys.exit("harness.py: with CAP_SYS_BOOT, kerf could reach this machine's kernel")
    sys.addaudithook(refuse_vsock)
    kernel = Kernel(Path(sys.argv[1]))
    replace_system_calls(kernel)
    replace_images(kernel)
    importlib.import_module("kerf.cli").main(args=sys.argv[2:], prog_name="kerf")


if __name__ == "__main__":
    main()
