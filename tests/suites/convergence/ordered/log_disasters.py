"""The scripts of the local log's disasters, which replace Kafka's with `--no-kafka`."""

from ..cases import Action
from ..model import Model

DAMAGES = (Action.FLIP_LOG_BYTES, Action.TRUNCATE_LOG, Action.DELETE_LOG)
ON_SMALL_DISK = (Action.FILL_DISK, Action.START_ON_FULL_DISK)
WITH_SMALL_LIMIT = (Action.EXCEED_LIMIT, Action.TAKE_TARGET_DOWN)
DISASTERS = (*DAMAGES, *ON_SMALL_DISK, *WITH_SMALL_LIMIT)


def choose(seed: int, on_kafka: Action | None) -> Action | None:
    """Half of the seeds that have no disaster on Kafka also get one."""
    if seed % 3 == 1 or on_kafka in (Action.RECREATE_TOPICS, Action.EXPIRE_RECORDS):
        return DISASTERS[seed % len(DISASTERS)]
    return on_kafka


def actions(model: Model, disaster: Action) -> tuple[list[Action], list[Action]]:
    """Returns the actions before and after the changes that the disaster affects."""
    reloaded = [Action.AWAIT_EQUAL, Action.CHECK_RELOADED]
    if disaster is Action.TAKE_TARGET_DOWN:
        return [disaster], [Action.OVERFLOW_LOG, Action.AWAIT_OTHERS, Action.BRING_TARGET_UP, *reloaded]
    if disaster in DAMAGES:
        is_running = model.chance(0.5)
        strike = [disaster] if is_running else [Action.KILL_SERVER, disaster, Action.START_SERVER]
        strike.append(Action.RESUME_SINK)
        # A running server may notice some damage only at its next start.
        restart = [Action.AWAIT_EQUAL, Action.KILL_SERVER, Action.START_SERVER] * is_running
        if model.chance(0.35):
            return [Action.WRITE_BULK, Action.AWAIT_EQUAL], [Action.PAUSE_IN_LOAD, *strike, *restart]
        # An open file outlives its name, so nothing is lost.
        if is_running and disaster is Action.DELETE_LOG:
            reloaded = []
        return [Action.STOP_SINK], [Action.WRITE_BULK, Action.AWAIT_TOPICS, *strike, *reloaded, *restart]
    is_behind = model.chance(0.4)
    hold = [Action.PAUSE_SINK] * is_behind
    resume = [Action.AWAIT_TOPICS, Action.RESUME_SINK] * is_behind
    if disaster is Action.EXCEED_LIMIT:
        return hold, [disaster, *resume]
    # With the space of its reserve, the source must continue.
    writes = [Action.KEEP_DISK_FULL] if model.chance(0.5) else [Action.WRITE_BULK, Action.AWAIT_TOPICS]
    return [*hold, disaster], [*writes, Action.FREE_DISK, *resume]
