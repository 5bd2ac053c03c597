"""Finds the project's services when Django starts."""

from django.apps import AppConfig
from django.utils.module_loading import autodiscover_modules


class CoordinatorConfig(AppConfig):
    """Imports each installed app's `jobs` module."""

    name = "coordinator_fleet.django"
    label = "coordinator_fleet"

    def ready(self) -> None:
        """Report a mistake in the settings now, and declare the services."""
        from . import node  # noqa: F401

        autodiscover_modules("jobs")
