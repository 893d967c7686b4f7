"""Runs the README's examples and its install command unmodified."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import dev_node

README = Path(__file__).resolve().parents[1] / "README.md"
OUTPUTS = [
    "working with token N\n",
    "writing with token N\n",
    "updating the stock\n",
    "writing the report\n",
    "the leader is at 10.0.0.7:8080\n",
    "resizing logo.png\n",
    "using GPU 0\n",
    "paying with token N\n",
    "withdrawing\n",
    "granted jobs/a\n",
    "exporting orders\n",
    "",
]
# Replaces the work in the example under "Shutdown". It continues until the main thread has handled two signals or has left the block.
SIGNALED_WORK = """
        import threading, time
        for _ in range(2):
            globals()["is_stopping"] = False
            signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
            while not is_stopping and lock.left:
                time.sleep(0.005)
        print("held" if Locks().leader("signaled") else "free")
"""
# Commits only this client to a bare repository, and has git use that in place of the README's URL.
INSTALL_SCRIPT = """
python="$1" checkout="$2" repository="$PWD/leasehold.git"
git init --quiet --bare "$repository"
git -C "$checkout" --git-dir "$repository" --work-tree . add clients/python
git -C "$checkout" --git-dir "$repository" --work-tree . -c user.name=test -c user.email=test@example.com commit --quiet -m client
git config --file gitconfig "url.file://$repository.insteadOf" https://HOST/PATH.git
pip() { "$python" -m pip "$@" --target installed; }
COMMAND
"$python" -c 'import leasehold_client.testing as installed; print(installed.__file__)'
"""


def examples_after(heading: str) -> list[str]:
    return re.findall(r"```python\n(.*?)```", README.read_text(encoding="utf-8").partition(heading)[2], re.S)


class ReadmeTest(unittest.TestCase):
    def test_every_example_runs(self):
        address = dev_node.address()
        examples = examples_after("# Leasehold for Python")
        self.assertEqual(len(examples), len(OUTPUTS))
        programs = [
            subprocess.Popen(
                [sys.executable, "-c", example], env={**os.environ, "LEASEHOLD_HTTP": address}, stdout=subprocess.PIPE, text=True
            )
            for example in examples
        ]
        for example, program, expected in zip(examples, programs, OUTPUTS):
            with self.subTest(example):
                output, _ = program.communicate(timeout=60)
                self.assertEqual(program.returncode, 0)
                self.assertEqual(re.sub(r"token \d+", "token N", output), expected)

    def test_shutdown_example_keeps_the_lock_while_its_pool_works(self):
        example = examples_after("### Shutdown")[0]
        program = example.replace('        print("exporting", part)\n', SIGNALED_WORK).replace('"exports"', '"signaled"')
        environment = {**os.environ, "LEASEHOLD_HTTP": dev_node.address()}
        result = subprocess.run([sys.executable, "-c", program], env=environment, capture_output=True, text=True, timeout=60)
        self.assertEqual((result.returncode, result.stdout, result.stderr), (143, "held\n", ""))

    def test_install_command_works_with_a_bare_repository(self):
        (command,) = re.findall(r'^pip install "git.*', README.read_text(encoding="utf-8"), re.M)
        with tempfile.TemporaryDirectory() as directory:
            environment = {
                **{name: value for name, value in os.environ.items() if not name.startswith("GIT_")},
                "GIT_CONFIG_GLOBAL": f"{directory}/gitconfig",
                "GIT_ALLOW_PROTOCOL": "file",
                "PYTHONPATH": f"{directory}/installed",
                "PIP_DISABLE_PIP_VERSION_CHECK": "1",
                "PIP_COMPILE": "0",
                "PIP_RETRIES": "1",
            }
            script = ["sh", "-ec", INSTALL_SCRIPT.replace("COMMAND", command), "sh", sys.executable, README.parents[2]]
            result = subprocess.run(script, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)
            if "No module named pip" in result.stderr or re.search(r"setuptools.*\(from versions: none\)", result.stderr):
                dev_node.skip_loudly("the Python client's install command is not tested: it needs pip and a package index for setuptools")
            self.assertEqual(result.returncode, 0, result.stderr)
            self.assertIn(f"{directory}/installed/leasehold_client/testing/__init__.py", result.stdout)
            self.assertTrue(Path(directory, "installed/leasehold_client/py.typed").exists())
