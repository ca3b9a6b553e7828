"""Keeps the released names of this module importable."""

from telegraft.harness.chat.options import check_workload as check_workload
from telegraft.harness.chat.params import ChatParams as RunParams  # noqa: F401
from telegraft.harness.run.options import *  # noqa: F403
from telegraft.harness.systems.run_setup import params_of_seed as params_of_seed
from telegraft.harness.systems.run_setup import run_class as run_class
from telegraft.harness.systems.run_setup import with_schedule_file as with_schedule_file
