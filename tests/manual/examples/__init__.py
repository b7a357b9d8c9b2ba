"""Runs the manual's examples. It uses the cluster and the SQL client of tests/accidents."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.append(str(ROOT / "tests/accidents"))
