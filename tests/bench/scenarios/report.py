"""Prints figures in the form that tests/bench/tables.py reads."""

MEMORY_LIMIT_MIB = 256


def figure(name: str, value: str) -> None:
    print(f"{name}: {value}", flush=True)


def judged(name: str, value: str, target: str, is_met: bool) -> None:
    figure(name, f"{value}, target {target}: {'met' if is_met else 'MISSED'}")


def at_most(name: str, value: float, limit: float, unit: str = "", digits: int = 1) -> None:
    judged(name, f"{value:,.{digits}f}{unit}", f"at most {limit:g}{unit}", value <= limit)


def peak_memory(process: str, mib: float, limit: int = MEMORY_LIMIT_MIB) -> None:
    judged(f"peak memory of {process}", f"{mib:.0f} MiB", f"under {limit} MiB", mib < limit)
