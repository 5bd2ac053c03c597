"""Subscribing to a list of topics or channels."""

import pytest

from coordinator_fleet import Gap, Invalid, Message
from support import DEADLINE, STORES, on, soon


@on(*STORES)
async def test_each_message_names_its_topic(node, peer):
    topics = [f"room-{number}" for number in range(100)]
    async with peer.subscribe(topics) as messages:
        for topic in ["elsewhere", *topics]:
            await node.publish(topic, topic)
        received = [await soon(anext(messages)) for _ in topics]
    assert {it.topic: it.text for it in received} == {topic: topic for topic in topics}


def test_a_repeated_topic_is_delivered_once_and_in_order(blocking):
    with blocking.subscribe(("a", "b", "a")) as messages:
        for text in "123":
            blocking.publish("a", text)
        assert [messages.get(DEADLINE).text for _ in range(3)] == ["1", "2", "3"]


@on("postgres")
def test_a_leader_reads_several_channels_without_threads(blocking, postgres, unique):
    channels = [f"{unique}_a", f"{unique}_b"]
    with blocking.lock("reader") as held:
        messages = held.until_drain(blocking.subscribe(channels, channel=True))
        for channel in channels:
            postgres.execute(f"notify {channel}")
            assert messages.get(DEADLINE).topic == channel


async def test_a_busy_topic_neither_starves_nor_overflows_a_quiet_one(node):
    async with node.subscribe(["busy", "quiet"], capacity=2) as messages:
        for topic in [*["busy"] * 50, "quiet"]:
            await node.publish(topic, "")
        seen = set()
        while not {(Gap, "busy"), (Message, "quiet")} <= seen:
            incoming = await soon(anext(messages))
            seen.add((type(incoming), incoming.topic))
    assert (Gap, "quiet") not in seen


@pytest.mark.parametrize(
    ("topics", "options", "message"),
    [
        (["a", "b"], {"oldest": True}, "start position"),
        (["a"], {"after": "1"}, "start position"),
        ([], {}, "empty"),
        (["a", 1], {}, "expected a string"),
        (["a", ""], {}, "topic"),
    ],
)
def test_a_bad_list_is_rejected(blocking, topics, options, message):
    with pytest.raises(Invalid, match=message):
        blocking.subscribe(topics, **options)


def test_messages_from_different_topics_differ(blocking):
    with blocking.subscribe(["a", "b"]) as messages:
        blocking.publish("a", "text")
        blocking.publish("b", "text")
        received = {messages.get(DEADLINE), messages.get(DEADLINE)}
    assert received == {Message(b"text", blocking.id, None, topic) for topic in "ab"}
    assert len(received) == 2


@pytest.mark.parametrize("incoming", [Message(b"", "a", None), Gap("slow", "a", 1)])
def test_the_topic_is_an_optional_last_field(incoming):
    changed = incoming._replace(topic="orders")
    assert changed != incoming
    assert (incoming.topic, changed[3]) == ("", "orders")
