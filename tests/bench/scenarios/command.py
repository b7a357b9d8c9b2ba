"""The command line that the scripts share. It needs only the standard library until it has entered its environment."""

import argparse
import importlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from launcher import Setting

from . import report

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/coffer-target"))


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def programs(text: str) -> Path:
    if not Path(text, "coffer-fe").is_file():
        raise argparse.ArgumentTypeError(f"{text} has no coffer-fe")
    return Path(text)


def setting(text: str) -> Setting:
    if not (found := re.fullmatch(r"(fe|be|broker):([\w.]+) *= *(.+)", text)):
        raise argparse.ArgumentTypeError("expected fe, be or broker, a colon and a line of TOML, such as be:upload_workers=2")
    return found[1], found[2], found[3]


def parser(description: str | None, *numbers: tuple[str, int, str]) -> argparse.ArgumentParser:
    """The common options, and a numeric one for each name, default and meaning."""
    options = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = options.add_argument
    add("scenarios", nargs="*", metavar="SCENARIO", help="default: all")
    add("--bin", type=programs, default=str(TARGET / "release"), help="where the programs are")
    add("--dir", help="where the files of the run go, up to six times any --mib; removed at the end")
    add("--venv", type=Path, default=TARGET / "bench-clients", help="Python environment of its own; made when it is missing")
    add("--ports", type=positive, nargs=2, metavar=("FIRST", "END"), help="the range of ports for the clusters")
    add("--set", type=setting, action="append", default=[], metavar="PROGRAM:KEY=VALUE", help="a line for fe, be or broker.toml")
    for name, default, meaning in numbers:
        add(f"--{name}", type=positive, default=default, help=f"{meaning} (default {default})")
    return options


def enter_environment(venv: Path) -> None:
    """Restarts this script in an environment with the packages of requirements.txt, unless it runs there."""
    python, wanted, noted = venv / "bin/python", Path(__file__).parents[1] / "requirements.txt", venv / "requirements.txt"
    if Path(sys.prefix).resolve() == venv:
        return
    if not noted.exists() or noted.read_bytes() != wanted.read_bytes():
        subprocess.check_call([sys.executable, "-m", "venv", "--clear", venv])
        subprocess.check_call([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r", wanted])
        shutil.copy(wanted, noted)
    os.execv(python, [str(python), *sys.argv])


def run(options: argparse.ArgumentParser, scenarios: Sequence[str]) -> None:
    args = options.parse_args()
    if unknown := [name for name in args.scenarios if name not in scenarios]:
        options.error(f"no scenario {', '.join(unknown)}; choose from {', '.join(scenarios)}")
    enter_environment(args.venv.resolve())
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    from .cluster import PORTS, Site

    for name in args.scenarios or scenarios:
        with tempfile.TemporaryDirectory(prefix="coffer-bench-", dir=args.dir) as work:
            site = Site(args.bin, Path(work).resolve(), range(*args.ports) if args.ports else PORTS)
            site.settings = args.set
            importlib.import_module(f"scenarios.{name}").run(site, args)
        for program, mib in sorted(site.peaks_mib.items()):
            report.peak_memory(program, mib)
        print(flush=True)
