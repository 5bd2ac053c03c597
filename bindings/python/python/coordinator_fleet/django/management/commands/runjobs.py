"""`manage.py runjobs`."""

from argparse import ArgumentParser

from django.core.management.base import BaseCommand, CommandError
from django.utils import autoreload

from coordinator_fleet import CoordinatorError


class Command(BaseCommand):
    """Runs the services in their own process."""

    help = "Runs the schedules, elections, shards and items in your apps' `jobs` modules."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add `--reload`."""
        parser.add_argument(
            "--reload", action="store_true", help="Restart when the code changes, for development."
        )

    def handle(self, *_args: object, **options: object) -> None:
        """Serve until Ctrl-C or SIGTERM."""
        if options.get("reload"):
            autoreload.run_with_reloader(self._serve)
        else:
            self._serve()

    def _serve(self) -> None:
        from coordinator_fleet.django import node

        if not node._services:
            raise CommandError("nothing to run; declare a service in an installed app's jobs.py")
        self.stdout.write(f"Running {', '.join(node._services)}. Press Ctrl-C to stop.")
        try:
            node.serve()
        except CoordinatorError as error:
            raise CommandError(error) from None
        except KeyboardInterrupt:
            self.stdout.write("Stopped.")
