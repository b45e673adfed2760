"""`tests/run`: builds and runs the tests, installs what they need, and stops the servers that they start.

It runs in the repository's root, and uses only the standard library. A function that does a step of a
run returns whether the step passed.
"""
