"""The scenarios of the scripts in tests/bench. Each prints `name: value` lines, which tests/bench/run makes a table of."""

import sys
from pathlib import Path

# For tests/launcher.py.
sys.path.append(str(Path(__file__).resolve().parents[2]))
