"""Decides in which languages a scenario runs, so that a run need not repeat every scenario for clients that have not changed."""

from collections.abc import Collection

from .trial import Scenario

# A scenario that no changed client supports runs in the first of these that does. Go is the model for the other clients.
PREFERRED_LANGUAGES = ("go", "rust", "python", "asyncio", "typescript", "java", "mixed")


def select_languages(scenario: Scenario, available: Collection[str], changed: Collection[str]) -> list[str]:
    """The contract runs in every language. Any other scenario runs in the changed ones, and always in at least one."""
    supported = [language for language in PREFERRED_LANGUAGES if language in scenario.languages and language in available]
    if scenario.is_contract:
        return supported
    return [language for language in supported if language in changed] or supported[:1]
