"""Starts the node in each worker, with or without --preload. It closes when the worker exits."""

import logging


def post_worker_init(_worker: object) -> None:
    from flask_app import node

    node.start()
    logging.info("worker started as %s", node.id)
