"""`inspect.signature` evaluates annotations, and so do the frameworks and mocks that call it."""

import importlib
import inspect
import pkgutil
import unittest

import leasehold_client
from leasehold_client import AsyncLock, AsyncLocks, Lock, LockInfo, Locks, current_lock


def definitions(owner, module_name):
    """Yields the classes and functions that a module or a class defines, including those of nested classes."""
    for member in list(vars(owner).values()):
        if isinstance(member, property):
            member = member.fget
        if isinstance(member, (classmethod, staticmethod)):
            member = member.__func__
        if getattr(member, "__module__", None) != module_name:
            continue
        if inspect.isfunction(member):
            yield member
        elif inspect.isclass(member):
            yield member
            yield from definitions(member, module_name)


class AnnotationTest(unittest.TestCase):
    def test_every_annotation_can_be_evaluated(self):
        for module in pkgutil.walk_packages(leasehold_client.__path__, "leasehold_client."):
            for definition in definitions(importlib.import_module(module.name), module.name):
                with self.subTest(module=module.name, definition=definition.__qualname__):
                    inspect.get_annotations(definition)

    def test_list_method_does_not_shadow_its_return_type(self):
        for client in Locks, AsyncLocks:
            self.assertEqual(inspect.signature(client.list).return_annotation, list[LockInfo])

    def test_signature_resolves_circular_imports(self):
        self.assertEqual(inspect.signature(current_lock).return_annotation, Lock | AsyncLock)
