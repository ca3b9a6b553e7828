"""Drives ``PowerLoss`` from the test's own process, which is far faster than tracing a program."""

import os

from telegraft.harness.cluster.tracer.durability.power_loss import PowerLoss
from telegraft.harness.cluster.tracer.files.open_file import OpenFile
from telegraft.harness.cluster.tracer.messages import TracerSettings, TracerStatus
from telegraft.harness.cluster.tracer.outside_files import OutsideFiles


class UntracedDisk:
    def __init__(self, home, files, **settings):
        self.home = home
        for name, data in files.items():
            (home / name).parent.mkdir(exist_ok=True)
            (home / name).write_bytes(data)
        self.status = TracerStatus()
        self.outside = OutsideFiles(())
        self.settings = TracerSettings(home, home.parent / "disk", **settings)
        self.power = PowerLoss(self.settings, self.status, self.outside)

    def open(self, name):
        return OpenFile(self.home / name)

    def write(self, name, data, offset=0):
        descriptor = os.open(self.home / name, os.O_CREAT | os.O_WRONLY)
        self.power.note_names(None, None)
        self.power.note_write(self.open(name))
        os.pwrite(descriptor, data, offset)
        os.close(descriptor)
        self.power.note_span(self.open(name), range(offset, offset + len(data)))

    def truncate(self, name, size):
        os.truncate(self.home / name, size)
        self.power.note_truncation(self.open(name), size)

    def rename(self, source, target):
        os.rename(self.home / source, self.home / target)
        self.power.note_names(None, None)

    def begin_sync(self, name, spans=None, **options):
        return self.power.begin_sync({self.open(name): spans}, **options)

    def sync(self, name, **options):
        self.power.finish_sync(self.begin_sync(name, **options))

    def lose(self, seed=None, **options):
        """After a loss that has spared something, the disk can be used further."""
        if spared := self.power.roll_back(seed, **options):
            self.power.close()
            self.power = PowerLoss(self.settings, self.status, self.outside)
            self.power.take_over(spared)
        return self.status.losses[-1].files

    def close(self):
        self.power.close()
        self.outside.close()
