"""`manage.py runjobs`."""

from django.core.management.base import BaseCommand, CommandError

from coordinator_fleet import CoordinatorError


class Command(BaseCommand):
    """Runs the services in their own process."""

    help = "Runs the schedules, elections, shards and items in your apps' `jobs` modules."

    def handle(self, *_args: object, **_options: object) -> None:
        """Serve until Ctrl-C or SIGTERM."""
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
