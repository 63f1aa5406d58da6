"""Reads the code blocks of the manual, and runs the processes that they need."""

import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

MANUAL = Path(__file__).resolve().parents[2] / "docs"
TIMEOUT_SECONDS = 60
# The caller's settings, passwords and service folders must not reach the examples.
ENVIRONMENT = {name: os.environ[name] for name in ("PATH", "HOME", "TMPDIR") if name in os.environ}


def blocks(text: str, language: str) -> list[str]:
    """Returns the contents of the code blocks in one language."""
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


def attempts() -> Iterator[None]:
    """Paces a loop that polls for a condition. Ends at the timeout."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        yield
        time.sleep(0.2)


@contextmanager
def running(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a server in the folder of its log, and stops it afterwards. A failure shows the log."""
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, cwd=log.parent, env=ENVIRONMENT, stdout=output, stderr=output
        )
    try:
        yield process
    except Exception:
        print(f"--- {' '.join(command)}\n{log.read_text()}")
        raise
    finally:
        process.terminate()
        try:
            process.wait(TIMEOUT_SECONDS)
        finally:
            process.kill()


def dev_output(process: subprocess.Popen[bytes], log: Path) -> str:
    """Waits until `chickadee dev` has started its nodes, and returns what it has printed."""
    for _ in attempts():
        assert process.poll() is None, "dev has ended"
        if "Ctrl-C" in (output := log.read_text()):
            return output
    raise TimeoutError("dev has not started its nodes")
