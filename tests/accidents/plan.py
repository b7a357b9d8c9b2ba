"""The registry of steps, and the plan that a seed makes of them."""

import random
from dataclasses import dataclass

ORDINARY_STEPS, ACCIDENTS = 6, 2
SHARE_WITHOUT_ARCHIVE = 0.2

STEPS = {}


class Skipped(Exception):
    """This machine cannot run the step."""


@dataclass(frozen=True)
class Step:
    run: object
    weight: int
    accident: bool
    operator: bool
    undo: bool
    resilience: bool


def step(weight=1, accident=False, operator=False, undo=False, resilience=False):
    """Register a function of a `World` as a step. It must work in any state, and take all its choices from `world.random`."""

    def register(function):
        STEPS[function.__name__] = Step(function, weight, accident, operator, undo, resilience)
        return function

    return register


@dataclass(frozen=True)
class Plan:
    backends: int
    brokers: int
    keep_last: int
    continuous: bool
    steps: list


def plan_of(seed: int, with_undo: bool) -> Plan:
    choices = random.Random(seed)

    def draw(count, accident=False, operator=False, undo=False, resilience=False):
        kind = (accident, operator, undo, resilience)
        names = sorted(name for name, one in STEPS.items() if (one.accident, one.operator, one.undo, one.resilience) == kind)
        return choices.choices(names, [STEPS[name].weight for name in names], k=count)

    backends, brokers, keep_last = choices.choice([1, 1, 1, 2]), choices.choice([0, 0, 1]), choices.choice([1, 2])
    steps = draw(ORDINARY_STEPS) + draw(ACCIDENTS, accident=True)
    choices.shuffle(steps)
    steps.insert(choices.randrange(len(steps) + 1), *draw(1, operator=True))
    # Drawn last, so that the rest of the plan is the same for a release without undo.
    if with_undo:
        steps.insert(choices.randrange(len(steps) + 1), *draw(1, undo=True))
    continuous = with_undo and choices.random() >= SHARE_WITHOUT_ARCHIVE
    if with_undo:
        steps.insert(choices.randrange(len(steps) + 1), *draw(1, resilience=True))
    return Plan(backends, brokers, keep_last, continuous, steps)
