"""Which files count as photos. This engine cannot draw, so the browser walkthrough of files checks the copies."""

import struct

import pytest

from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.test_files import headers_of
from telegraft.impl.ui.web.tests.test_outbox import OPEN
from telegraft.impl.ui.web.tests.test_uploads import PROBLEM, SEND, Service

INSPECT = """async (bytes, name, size) => {
  globalThis.found = "failed";
  found = Boolean(await photo.inspectPhoto(Object.assign(new Blob([bytes]), { size }), name));
}"""
SMALL = dict(headers_of(1080, 2400))
LARGE = dict(headers_of(4032, 3024))


def exif(tag, order=">"):
    mark = b"MM" if order == ">" else b"II"
    return mark + struct.pack(f"{order}HIHH10xH10x", 42, 8, 2, 0x0100, tag)


LOCATION = exif(0x8825)
CASES = {
    "large": (LARGE["jpeg"], 10**6, True),
    "light": (LARGE["jpeg"], 10**5, False),
    "Screenshot_1": (LARGE["jpeg"], 10**6, False),
    "Screenshot_located": (SMALL["jpeg"] + LOCATION, 100, True),
    "small": (SMALL["jpeg"] + exif(0x0112), 10**6, False),
    "camera": (SMALL["jpeg"] + exif(0x010F, "<"), 100, True),
    "xmp": (SMALL["jpeg"] + b"exif:GPSLatitude", 100, True),
    "cut": (SMALL["jpeg"] + LOCATION[:9], 100, False),
    "png": (LARGE["png"] + exif(0x0112), 10**7, False),
    "located png": (SMALL["png"] + LOCATION, 100, True),
    "located webp": (SMALL["webp"] + LOCATION, 100, True),
    "gif": (LARGE["gif"] + LOCATION, 10**7, False),
    "heic": (b"\0\0\0\x18ftypheic", 100, True),
    "archive": (b"PK\3\4" + LOCATION, 100, False),
    "empty": (b"", 0, False),
}


def test_only_large_jpegs_and_images_that_may_tell_a_location_are_redrawn():
    page = Engine("photo.js")
    for name, (content, size, is_photo) in CASES.items():
        page.call(INSPECT, list(content), name, size)
        page.run(0)
        assert page.call("() => found") is is_photo, name


@pytest.mark.long
def test_a_located_photo_that_cannot_be_redrawn_never_leaves_the_browser():
    service = Service()
    page = Engine("outbox.js", answer=service.answer)
    page.call(OPEN)
    page.call(SEND, list(SMALL["jpeg"] + LOCATION))
    page.run(1000)
    page.call("() => sent.retry(sent.waiting[0])")
    page.run(1000)
    assert "cannot shrink" in page.call(PROBLEM)
    assert not service.uploads
