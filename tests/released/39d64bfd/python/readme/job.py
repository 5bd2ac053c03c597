from coordinator_fleet.sync import Node

node = Node("sqlite:fleet.db", group="billing")

@node.schedule("@every 2s", name="report")  # or "0 3 * * *"
def report(run):
    print("report due at", run.due)

node.serve()  # until Ctrl-C or SIGTERM
