"""The scenarios of tests/bench/undo. Each prints `name: value` lines, which tests/bench/run makes a table of."""
