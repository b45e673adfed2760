"""Runs a shaped case as an ordered one, whose targets must equal the results of SQL queries."""

from contextlib import ExitStack
from urllib.parse import quote

from tests.harness import marker
from tests.harness.json_http import request
from tests.harness.ordered.targets import SearchTarget, Target
from tests.harness.verification import DIFFERENT, verify_healthy

from ..cases import Action, Change
from ..ordered.local_trial import LocalTrial
from ..ordered.trial import OrderedTrial
from ..trial import Environment, Result, disputed
from ..verdicts import Outcome, Verdict, VerdictError
from .cases import PATCH, ShapedCase
from .documents import Documents


class ShapedTrial(OrderedTrial):
    case: ShapedCase

    def __init__(self, environment: Environment, result: Result, cleanup: ExitStack) -> None:
        super().__init__(environment, result, cleanup)
        self._rules = self.case.rules

    def options(self) -> list[str]:
        further = (f"--to={target.url}" for target in self._targets[1:])
        # A table that is selected by its name stays searchable.
        selection = [f"--tables=*,{marker.NAME}"]
        if self._rules.embeddings and not self.case.is_selective:
            selection = ["--tables=*", "--sink-config=copy.embed.only=false"]
        return ["--ordered", *further, *selection, *self._rules.options(), *self.case.settings]

    def _original(self) -> Documents:
        roots = {each.root for each in (*self.case.rules.embeddings, *self._rules.embeddings)}
        searchable = roots if self.case.is_selective else set(self.case.schema.keys)
        return Documents(self.source, self.case.schema, self._rules, searchable)

    def take(self, step: Change | Action) -> None:
        if step is PATCH:
            self._patch()
        super().take(step)

    def _patch(self) -> None:
        self._note(PATCH.kind)
        options = self.case.patched_rules.patch_options(self._rules)
        self.environment.cluster.await_worker()
        output = self.environment.cluster.kcctl("patch", "pipeline", self.pipeline.name, *options)
        if output.returncode:
            raise VerdictError(Verdict(Outcome.STOPPED, [f"kcctl patch pipeline failed: {output.stdout}"]))
        self._rules = self.case.patched_rules

    def _resync_table(self) -> None:
        table = self._random.choice(list(self.case.schema.keys))
        self._note(f"the table is {table}")
        self._resync(f"{self.schema}.{table}")

    def _dispute_damage(self, target: Target) -> Verdict | None:
        """Changes only an embedded field, so that each table's own columns still equal the source's."""
        if not isinstance(target, SearchTarget):
            return None
        embedding = self._rules.embeddings[0]
        url = target.alias_url(embedding.root)
        if not (hits := request("GET", f"{url}/_search?size=1")["hits"]["hits"]):
            self.environment.self_checked.discard(target.engine)
            return None
        damage = {"doc": {embedding.field: {"name": "damaged"}}}
        request("POST", f"{url}/_update/{quote(hits[0]['_id'], safe='')}", damage)
        if len(noticed := self._original().compare(target)) != 1:
            raise AssertionError(f"the comparison must find one difference, but found {noticed}")
        found = verify_healthy(self.pipeline, sink=target.sink)
        if found.state != DIFFERENT:
            return disputed(f"differs: {noticed[0]}", found)
        verify_healthy(self.pipeline, "--repair", sink=target.sink)
        self._converge(self._targets)
        self.result.steps["damage and repair an embedded field"] += 1
        return None


class LocalShapedTrial(ShapedTrial, LocalTrial):
    pass
