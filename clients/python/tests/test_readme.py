"""Runs the README's examples unmodified."""

import os
import re
import subprocess
import sys
import unittest
from pathlib import Path

from fake import FakeCluster, FakeNode

README = Path(__file__).resolve().parents[1] / "README.md"


class ReadmeTest(unittest.TestCase):
    def test_every_example_runs(self):
        node = FakeNode(FakeCluster())
        self.addCleanup(node.stop)
        examples = re.findall(r"```python\n(.*?)```", README.read_text(encoding="utf-8"), re.S)
        self.assertGreater(len(examples), 3)
        programs = [
            subprocess.Popen(
                [sys.executable, "-c", example], env={**os.environ, "LEASEHOLD_HTTP": node.address}, stdout=subprocess.PIPE, text=True
            )
            for example in examples
        ]
        for example, program in zip(examples, programs):
            with self.subTest(example):
                output, _ = program.communicate(timeout=60)
                self.assertEqual(program.returncode, 0)
                self.assertTrue(output)


if __name__ == "__main__":
    unittest.main()
