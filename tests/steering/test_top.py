"""The picture of ``logeion top``. test_shell_in_tmux.py runs the command."""

import re

from logeion.admin_api.steering import Tree
from logeion.cli.actors.top_lines import Top

NONE = {"total": 0}
OVERVIEW = {
    "healthy": True,
    "state": "",
    "controller": 1,
    "topics": 0,
    "partitions": 0,
    "nodes": [],
    "offline": NONE,
    "under_replicated": NONE,
}


def shown(top, second, written, groups=(), overview=OVERVIEW, attention=None):
    topics = [
        {"name": name, "written": end, "size": 0, "problem": "", "internal": False} for name, end in written.items()
    ]
    answers = ({"rows": rows, "total": len(rows), "at_ms": second * 1000} for rows in (topics, groups))
    picture = top.build_screen(overview, *answers, Tree(chaos=False, nodes=[], faults=[]), attention=attention)
    return "\n".join(" ".join(line.plain.split()) for line in picture(80, 20))


def test_the_busiest_topic_comes_first_and_the_picture_fits():
    top, idle = Top(), dict.fromkeys(map(str, range(99)), 7)
    shown(top, 0, idle | {"busy": 0})
    text = shown(top, 2, idle | {"busy": 5000})
    assert "of 100) SIZE RECORDS/S\nbusy 0 B 2,500" in text and text.count("\n") == 19


def test_a_silent_leader_or_a_topic_that_begins_anew_gives_no_rate():
    top = Top()
    rates = [re.search(r"t 0 B (\S+)", shown(top, at, {"t": end}))[1] for at, end in enumerate([50, None, 90, 3, 5])]
    assert rates == ["-", "-", "-", "-", "2"]


def test_the_first_picture_has_the_nodes_verdict():
    hung = {"name": "hung", "members": 1, "lag": 9, "progress": "stuck", "activity": "standing"}
    text = shown(Top(), 0, {}, [hung | {"standstill_ms": 240_000, "lag_ms": 250_000}])
    assert "hung 1 9 4 min stuck for 4 min" in text


def test_findings_come_first_stay_text_and_leave_room_for_the_rest():
    name = "-x\x1b[2J; rm"
    row = {"kind": "stuck", "level": "error", "name": name, "title": name, "detail": name * 20}
    rows = [row | {"command": ["group", "describe", "--", name]}] * 30
    text = shown(Top(["-b", "h:1"]), 0, {"t": 1}, attention={"rows": rows, "total": 40})
    assert text.startswith("NEEDS ATTENTION (1 of 40); `logeion top --once -b h:1` has more\n! -x")
    assert "next: logeion group describe -b h:1 -- '-x\\x1b[2J; rm'" in text and "\x1b" not in text
    assert "TOPIC" in text and text.count("\n") < 20


def test_only_the_nodes_are_called_healthy_just_after_a_coordinators_move():
    for settling, headline in ((False, "healthy:"), (True, "nodes healthy:")):
        assert shown(Top(), 0, {}, attention={"rows": [], "total": 0, "settling": settling}).startswith(headline)


def test_the_headline_follows_the_nodes_state_and_counts_what_is_muted():
    row = {"kind": "slow_disk", "level": "warning", "name": "1", "title": "T", "detail": "", "command": []}
    unhealthy, calm = OVERVIEW | {"healthy": False, "state": "unhealthy"}, {"rows": [], "total": 0, "muted": 2}
    assert shown(Top(), 0, {}, overview=unhealthy).startswith("unhealthy:")
    muted = shown(Top(), 0, {}, overview=unhealthy | {"state": ""}, attention=calm)
    assert re.match("healthy: .*, 2 muted findings", muted)
    assert "\nneeds attention: " in shown(Top(), 0, {}, attention={"rows": [row], "total": 1})


def test_with_25_findings_the_first_keep_their_causes_and_the_others_are_named():
    rows = [
        {"kind": "stuck", "level": "error", "name": f"g{n}", "title": f"T{n}", "detail": f"cause {n}", "command": ["x"]}
        for n in range(25)
    ]
    text = shown(Top(), 0, {"t": 1}, attention={"rows": rows, "total": 25})
    assert re.findall(r"! T(\d+)\ncause \1\n", text) == re.findall(r"! T(\d+)", text) == ["0", "1", "2"]
    assert "! also g3, g4, " in text


def test_a_queue_is_marked_without_workers_and_when_its_dead_letters_are_held():
    top, empty = Top(), {"rows": [], "total": 0, "at_ms": 0}
    counts = {"topics": [], "waiting": 1, "locked": 0, "delayed": 0, "dead": 0}
    for second in range(6):
        figures = (("alone", 0, 0), ("held", 1, 3), ("passing", 1, second % 2))
        rows = [{"name": name, "members": members, "archiving": held, **counts} for name, members, held in figures]
        rows[0] |= {"progress": "no_consumer", "activity": "away"}
        queues = {"rows": rows, "total": 3, "at_ms": second * 1000}
        picture = top.build_screen(OVERVIEW, empty, empty, Tree(chaos=False, nodes=[], faults=[]), queues)
        marked = re.findall(
            r"(\w+) .* (no worker|dead letters held)", "\n".join(line.plain for line in picture(120, 20))
        )
        assert marked == [("alone", "no worker"), ("held", "dead letters held")][: 1 + (second == 5)]
