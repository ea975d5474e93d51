"""The parts of scripts/run_tests.py."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.setdefault("CARGO_TARGET_DIR", str(Path.home() / ".cache/flotilla/target"))).resolve()
