"""kazoo's own TestReconfig on a running ensemble: kazoo_reconfig.py HOST:PORT,... with kazoo's source in PYTHONPATH."""

import os
import sys
import types
import unittest

for module in ("OpenSSL", "jks"):  # only wanted for certificates
    sys.modules.setdefault(module, types.ModuleType(module))
os.environ.pop("CI", None)  # kazoo's tests would believe a variable instead of asking the server for its version

from kazoo.testing import harness  # noqa: E402
from kazoo.tests.test_client import TestReconfig  # noqa: E402

harness.get_global_cluster = lambda: [types.SimpleNamespace(address=host, running=True) for host in sys.argv[1].split(",")]
TestReconfig.tearDownClass = classmethod(lambda _: None)  # it would stop the servers
result = unittest.TextTestRunner().run(unittest.defaultTestLoader.loadTestsFromTestCase(TestReconfig))
sys.exit(not result.wasSuccessful() or result.testsRun - len(result.skipped) < 3)
