"""Compares who reaches each form of --web.listen-address. Runs in its own network and mount namespaces."""

import fcntl
import socket
import struct
import subprocess
from pathlib import Path

from two_servers import COMMANDS, is_listening, running

SIOCSIFFLAGS = 0x8914
with socket.socket() as any_socket:
    fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", 1))
Path("hosts").write_text("::1 localhost both six\n127.0.0.1 localhost\n127.0.0.2 both\n")
subprocess.run(["mount", "--bind", "hosts", "/etc/hosts"], check=True)

FORMS = ":80 0.0.0.0:80 [::]:80 localhost:80 both:80 six:80 127.0.0.2:80 [::1]:80 [127.0.0.1]:80 localhost:http [::1%lo]:80 127.0.0.1:80,[::1]:81"
for form in FORMS.split():
    reached = {}
    for name in COMMANDS:
        with running(name, ["--web.external-url=http://a", *(f"--web.listen-address={one}" for one in form.split(","))]) as failure:
            reached[name] = failure or [(host, port) for host in ("127.0.0.1", "127.0.0.2", "::1") for port in (80, 81) if is_listening(host, port)]
    assert reached["flotilla"] == reached["prometheus"] != [], (form, reached)
