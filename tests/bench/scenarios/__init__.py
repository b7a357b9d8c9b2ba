"""The scenarios of tests/bench/undo and recovery. Each prints `name: value` lines, which tests/bench/run makes a table of."""
