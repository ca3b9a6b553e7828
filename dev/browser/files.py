"""A scripted session in which two users exchange files, and the leader is killed in mid-upload.

A pasted image must arrive byte for byte, and a photo upright and without its location. HTML and SVG files and names
must stay inert.
"""

import base64
import inspect
import struct
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import httpx2

from telegraft.dev.browser.nodes import Nodes
from telegraft.dev.browser.user import User
from telegraft.dev.browser.walkthrough import Screenshot
from telegraft.impl.chat.commands import CHUNK_BYTES

CHUNKS = "**/chunks/*"
INERT_TYPES = {"application/octet-stream", "image/png", "image/jpeg", "image/gif", "image/webp"}
PAGE = b"<html><script>console.error('a file ran')</script></html>"
DRAWING = b"""<svg xmlns="http://www.w3.org/2000/svg" onload="console.error('a file ran')"><circle r="9"/></svg>"""
MARKUP_NAME = "<img src=x onerror=console.error(1)> **a**.txt"
PLACE = b"a secret place"
HEIC = b"\0\0\0\x18ftypheic" + PLACE
ORIGINAL = "Send the original"

WATCH_BLOBS = """{
  const { createObjectURL, revokeObjectURL } = URL;
  window.blobs = new Map(); // types by live URL
  URL.createObjectURL = (blob) => {
    const url = createObjectURL(blob);
    blobs.set(url, blob.type);
    return url;
  };
  URL.revokeObjectURL = (url) => blobs.delete(url) && revokeObjectURL(url);
}"""

DRAW = """async (type) => {
  const canvas = Object.assign(document.createElement("canvas"), { width: 640, height: 400 });
  const image = new ImageData(640, 400);
  const shade = (at) => [(at % 2560) / 12, at / 5000, 170, 255][at % 4];
  image.data.forEach((_, at) => (image.data[at] = shade(at) + 30 * Math.random())); // noise does not compress
  canvas.getContext("2d").putImageData(image, 0, 0);
  return canvas.toDataURL(type).split(",")[1];
}"""

DRAW_PHOTO = """([width, height]) => {
  const canvas = Object.assign(document.createElement("canvas"), { width, height });
  Object.assign(canvas.getContext("2d"), { fillStyle: "peru" }).fillRect(0, 0, width / 2, height);
  return canvas.toDataURL("image/jpeg").split(",")[1];
}"""

COPY = """async ([png, text]) => {
  const image = new Blob([Uint8Array.from(atob(png), (one) => one.charCodeAt(0))], { type: "image/png" });
  const others = text && { "text/plain": new Blob([text], { type: "text/plain" }) };
  await navigator.clipboard.write([new ClipboardItem({ "image/png": image, ...others })]);
  addEventListener("paste", (event) => (window.pasted = event.clipboardData.files[0]), { once: true });
}"""

READ_PASTED = """new Promise((resolve) => {
  const reader = Object.assign(new FileReader(), { onload: () => resolve(reader.result.split(",")[1]) });
  reader.readAsDataURL(pasted);
})"""

WOULD_WARN = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"

COUNT_STORED = """new Promise((resolve) => {
  indexedDB.open("telegraft.files").onsuccess = ({ target }) => {
    target.result.transaction("files").objectStore("files").count().onsuccess = (event) => resolve(event.target.result);
  };
})"""


def require(holds: object, problem: str) -> None:
    if not holds:
        raise AssertionError(problem)


class FileUser(User):
    def __init__(self, browser: Any, url: str, name: str, size: str) -> None:
        super().__init__(browser, url, name, size)
        self.page.context.grant_permissions(["clipboard-read", "clipboard-write"])
        self.page.add_init_script(WATCH_BLOBS)
        self.page.evaluate(f"() => {WATCH_BLOBS}")
        self.register()

    def paste_image(self, text: str = "") -> None:
        self.page.click("textarea")
        self.page.evaluate(COPY, [self.page.evaluate(DRAW, "image/png"), text])
        self.page.keyboard.press("ControlOrMeta+v")

    def pick(self, files: dict[str, bytes]) -> None:
        with self.page.expect_file_chooser() as chooser:
            self.press("Attach files")
        # The declared type must not matter.
        chooser.value.set_files(
            [{"name": name, "mimeType": "text/html", "buffer": content} for name, content in files.items()]
        )

    def take_photo(self, width: int, height: int) -> bytes:
        """Return a JPEG whose Exif block turns it by a quarter, and names its location."""
        jpeg = base64.b64decode(self.page.evaluate(DRAW_PHOTO, [width, height]))
        orientation = struct.pack(">HHIHxx", 0x0112, 3, 1, 6)
        pointer = struct.pack(">HHII", 0x8825, 4, 1, 38)
        location = struct.pack(">HHHIII", 1, 0x001C, 7, len(PLACE), 56, 0) + PLACE
        exif = b"Exif\0\0MM\0*\0\0\0\x08\0\2" + orientation + pointer + bytes(4) + location
        return jpeg[:2] + struct.pack(">HH", 0xFFE1, len(exif) + 2) + exif + jpeg[2:]

    def drop(self, *paths: Path) -> None:
        """Drop files on the window's corner, far from the input field."""
        session = self.page.context.new_cdp_session(self.page)
        data = {"items": [], "files": list(map(str, paths)), "dragOperationsMask": 1}
        for step in ("dragEnter", "dragOver", "drop"):
            session.send("Input.dispatchDragEvent", {"type": step, "x": 20, "y": 20, "data": data})

    def card(self, name: str) -> Any:
        """Scroll to a sent file, and return its locator."""
        card = self.page.locator(".file").filter(has=self.page.get_by_title(name, exact=True))
        card.evaluate("(card) => card.scrollIntoView()")
        return card

    def save(self, name: str) -> bytes:
        with self.page.expect_download() as download:
            self.card(name).get_by_title("Download").press("Enter")
        return Path(download.value.path()).read_bytes()

    def check_download(self, name: str, content: bytes) -> None:
        require(self.save(name) == content, f"{name} arrived with other bytes")

    def check_preview(self, name: str, expected_width: int = 640) -> None:
        width = self.card(name).locator("img").evaluate("(image) => image.decode().then(() => image.naturalWidth)")
        require(width == expected_width, f"the preview of {name} is {width} pixels wide")

    def reload(self) -> None:
        self.page.wait_for_function(f"() => !({WOULD_WARN})")
        self.page.reload()


class FileSession:
    """Ann's page comes from the leader. Each check continues where the last one ended."""

    def __init__(self, browser: Any, nodes: Nodes, screenshot: Screenshot) -> None:
        self.nodes = nodes
        self.screenshot = screenshot
        self.origin = self._leader()
        self.other_url = next(url for node_id, url in nodes.urls.items() if node_id != self.origin)
        self.ann = FileUser(browser, nodes.urls[self.origin], "ann", "desk")
        self.bob = FileUser(browser, self.other_url, "bob", "phone")
        self.ann.create_chat("lunch")
        self.chat = self.ann.create_chat("design")
        self.bob.page.goto(f"{self.other_url}/#{self.chat}")
        self.ann.sees("bob joined")

    def _leader(self) -> int:
        leader = self.nodes.leader()
        if leader is None:
            raise RuntimeError("the cluster has no leader")
        return leader

    def _request(self, method: str, path: str) -> Any:
        headers = {"Authorization": f"Bearer {self.ann.token()}"}
        url = f"{self.other_url}/v1/chats/{self.chat}{path}"
        return httpx2.request(method, url, headers=headers, trust_env=False, timeout=30).raise_for_status().json()

    def _check_sent_once(self, name: str) -> None:
        messages = self._request("GET", "/messages")["items"]
        count = sum(file["name"] == name for message in messages for file in message.get("files", ()))
        require(count == 1, f"{name} was sent {count} times")

    def check_failover(self) -> None:
        """A pasted image of several chunks reaches a second user intact while the leader is killed in mid-upload."""
        ann = self.ann
        bob = self.bob
        ann.page.route("**/chunks/1", lambda route: None)  # held until the route is removed
        with ann.page.expect_request("**/chunks/1"):
            ann.paste_image()
        pasted = base64.b64decode(ann.page.evaluate(READ_PASTED))  # the clipboard encodes an image anew
        require(len(pasted) > 6 * CHUNK_BYTES, "the image is too small for this check")
        ann.send("the new colors")
        self.screenshot(ann.page, "files_sending")
        ann.open_chat("lunch")
        ann.send("noodles?")
        ann.wait_for_message("noodles?")

        self.nodes.kill(self._leader())
        ann.page.unroute_all(behavior="ignoreErrors")
        bob.check_preview("image.png")
        bob.check_download("image.png", pasted)
        ann.open_chat("design")
        ann.check_preview("image.png")
        self.nodes.restart()
        self._check_sent_once("image.png")

    def check_deletion(self) -> None:
        """Deleting a message closes its image and revokes its URLs."""
        ann = self.ann
        bob = self.bob
        bob.press("View image.png")
        self.screenshot(bob.page, "files_viewer")
        ann.page.focus("article:has(.file)")
        ann.press("Delete")
        ann.confirm()
        for user in (ann, bob):
            user.sees("This message was deleted.")
            require(not user.page.evaluate("blobs.size"), f"{user.name} still has a URL of the deleted file")
        require(not bob.page.locator("dialog[open]").count(), "the deleted image is still shown")

    def check_inert_files(self) -> None:
        """HTML and SVG files and names stay inert, and download unchanged."""
        ann = self.ann
        bob = self.bob
        files = {"page.html": PAGE, "logo.svg": DRAWING, "logo.png": DRAWING, "empty.txt": b""}
        files[MARKUP_NAME] = b"\xef\xbb\xbf" + PAGE
        ann.pick(files)
        ann.press("Send")
        for name, content in files.items():
            bob.check_download(name, content)
        bob.card("logo.png").get_by_text("No preview").wait_for()
        bob.card(MARKUP_NAME).get_by_text(PAGE.decode()).wait_for()

        for user in (ann, bob):
            types = set(user.page.evaluate("[...blobs.values()]"))
            require(types <= INERT_TYPES, f"{user.name} has blobs that could run as a page: {types - INERT_TYPES}")
            require(not user.page.locator(".pane :is(img, script, circle, strong)").count(), "a file became markup")
        self.screenshot(ann.page, "files_inert")

    def check_reload(self) -> None:
        """A reply keeps its files across reloads before and after Send, and their previews move nothing."""
        ann = self.ann
        bob = self.bob
        files = {f"a.{kind}": base64.b64decode(ann.page.evaluate(DRAW, f"image/{kind}")) for kind in ("jpeg", "webp")}
        ann.page.route(CHUNKS, lambda route: route.abort())
        ann.pick(files)
        ann.reload()
        ann.page.focus("article:has(.file)")
        ann.press("Reply")
        ann.send("two more")
        ann.press("Cancel")
        self.screenshot(ann.page, "files_draft")
        ann.press("Send")
        ann.reload()
        bob.page.route("**/files/*", lambda route: route.abort())
        ann.page.unroute(CHUNKS)

        reply = bob.page.locator("article:has(.quote):has-text('two more')")
        reply.wait_for()
        # A row that is redrawn has no height, so it must be found and measured in one step.
        measure = "[...document.querySelectorAll('article:has(.quote)')].at(-1).offsetHeight"
        height = bob.page.evaluate(measure)
        bob.page.unroute("**/files/*")
        for name, content in files.items():
            bob.check_preview(name)
            bob.check_download(name, content)
            self._check_sent_once(name)
        require(bob.page.evaluate(measure) == height > 0, "a preview changed its message's height")

    def check_long_text(self) -> None:
        """Copied cells are pasted as text, and an overlong text arrives as a file even if its upload expires."""
        ann = self.ann
        bob = self.bob
        cells = "".join(f"{number}\tgrüner Tee\t🍵\n" for number in range(400))
        ann.paste_image(cells)
        ann.press("Attach the text as a file")
        ann.press("Turn back into text: message.txt")
        ann.sees("Too long")
        require(ann.page.input_value("textarea") == cells, "the pasted text has changed")
        self.screenshot(ann.page, "files_offer")

        with ann.page.expect_request(CHUNKS) as chunk:
            ann.press("Attach the text as a file")
        ann.sees("ready", ".upload")
        self._request("DELETE", "/files/" + chunk.value.url.split("/")[-3])
        ann.press("Send")
        bob.check_download("message.txt", cells.encode())
        self._check_sent_once("message.txt")

    def check_reading(self) -> None:
        """A text opens in the chat as plain text, and a long one shows both of its ends."""
        bob = self.bob
        self.ann.pick({"build.log": b"make all\n" + b"compiling one more module\n" * 20_000 + b"\x1b[31m" + PAGE})
        self.ann.press("Send")
        for name, start, end in (
            ("message.txt", "0\t", "399\tgrüner Tee\t🍵\n"),
            ("build.log", "make all", f"\n{PAGE.decode()}"),
        ):
            bob.card(name).locator("samp").click()
            parts = bob.page.locator(".reader pre")
            require(parts.first.text_content().startswith(start), f"the start of {name} is not shown")
            require(parts.last.text_content().endswith(end), f"the end of {name} is not shown")
            self.screenshot(bob.page, "files_reader")
            bob.press("Close")

    def check_photos(self) -> None:
        """Photos arrive small, upright and without their location, unless the sender chooses the original."""
        ann = self.ann
        bob = self.bob
        large = ann.take_photo(4032, 3024)
        ann.pick({"large.jpg": large, "small.jpg": ann.take_photo(800, 640), "kept.jpg": large, "odd.heic": HEIC})
        ann.sees("cannot shrink this photo")
        ann.press("Send")
        ann.sees("Nothing was sent")
        self.screenshot(ann.page, "files_photos")
        for name in ("large.jpg", "kept.jpg", "odd.heic"):
            ann.page.locator(".upload", has_text=name).get_by_label(ORIGINAL).check()
        ann.reload()
        ann.page.locator(".upload", has_text="large.jpg").get_by_label(ORIGINAL).uncheck()
        ann.press("Send")

        for name, width in (("large.jpg", 1536), ("small.jpg", 640)):
            bob.check_preview(name, width)
            require(PLACE not in bob.save(name), f"{name} tells its location")
        bob.check_download("kept.jpg", large)
        bob.check_download("odd.heic", HEIC)

    def check_shared_draft(self) -> None:
        """A draft and its photo outlast their tab, and sending them in one tab clears the others."""
        ann = self.ann
        photo = {"name": "roof.jpg", "mimeType": "image/jpeg", "buffer": ann.take_photo(800, 640)}
        with ann.page.context.new_page() as tab:
            tab.route(CHUNKS, lambda route: route.abort())
            tab.goto(ann.page.url)
            tab.fill("textarea", "on the roof")
            with tab.expect_request(CHUNKS):
                tab.set_input_files("input[type=file]", photo)
            tab.wait_for_function(f"() => !({WOULD_WARN})")

        with ann.page.context.new_page() as tab:
            tab.route(CHUNKS, lambda route: route.abort())
            tab.goto(ann.page.url)
            tab.wait_for_selector("form .upload img")
            require(tab.input_value("textarea") == "on the roof", "the draft was lost with its tab")
            ann.press("Send")
            tab.wait_for_selector("form .upload", state="detached")
            require(not tab.input_value("textarea"), "a sent text is still a draft in another tab")
        self.bob.wait_for_message("on the roof")
        self.bob.check_preview("roof.jpg")
        self._check_sent_once("roof.jpg")

    def check_refusals(self) -> None:
        """A dropped folder, a file that is too large and an eleventh file are refused, and nothing is sent."""
        ann = self.ann
        with TemporaryDirectory() as folder:
            large = Path(folder, "video.mp4")
            large.write_bytes(bytes(11 * 2**20))
            ann.drop(Path(folder), large)
            ann.sees("A folder cannot be attached.")
            ann.sees("The limit is 10 MiB.")
        ann.pick({f"{number}.txt": b"" for number in range(10)})
        ann.sees("Send these first, and then attach 9.txt.")
        ann.send("the recording")
        ann.sees("Nothing was sent")
        require(ann.page.input_value("textarea") == "the recording", "the text of a refused message is lost")
        self.screenshot(ann.page, "files_refused")

    def check_logout(self) -> None:
        """Logging out leaves no file or draft in the browser."""
        ann = self.ann
        ann.check_preview("a.jpeg")
        ann.check_download("page.html", PAGE)
        ann.press("Log out")
        ann.press("Discard and log out")
        ann.sees("Create an account")
        require(not ann.page.evaluate("blobs.size"), "the URL of a file outlived the session")
        require(
            "telegraft.draft" not in ann.page.evaluate("Object.keys(localStorage).join()"),
            "a draft outlived the session",
        )
        ann.log_in()
        require(not ann.page.evaluate(COUNT_STORED), "the bytes of a file outlived the session")

    def check_removal(self) -> None:
        """An administrator frees space, and the files are then shown as removed."""
        ann = self.ann
        bob = self.bob
        ann.open_settings("Administration")
        ann.press("Become administrator")
        ann.confirm()
        ann.sees("of 2 GiB used")
        self.screenshot(ann.page, "files_usage")
        ann.press("List files")
        ann.press(f"Remove {len(PAGE)} bytes from ann")
        ann.confirm()
        self.screenshot(ann.page, "files_list")
        ann.press("Close")
        bob.card("page.html").get_by_title("Download").press("Enter")
        bob.card("page.html").get_by_text("removed").wait_for()

        ann.press("Remove old files")
        ann.press("Continue")
        ann.sees("No file is that old.")
        ann.fill("Older than", "0")
        ann.confirm()
        ann.confirm()
        ann.sees("0 bytes of 2 GiB used by 0 files.")
        bob.open_chat("design")
        bob.card("roof.jpg").get_by_text("An administrator removed this file.").wait_for()  # it was cached
        self.screenshot(bob.page, "files_removed")


def run_file_checks(browser: Any, nodes: Nodes, screenshot: Screenshot) -> Iterator[str | None]:
    """Yield the promise of each check that has passed. Raises ``AssertionError`` at the first one that fails."""
    session = FileSession(browser, nodes, screenshot)
    for check in (
        session.check_failover,
        session.check_deletion,
        session.check_inert_files,
        session.check_reload,
        session.check_long_text,
        session.check_reading,
        session.check_photos,
        session.check_shared_draft,
        session.check_refusals,
        session.check_logout,
        session.check_removal,
    ):
        check()
        errors = session.ann.errors + session.bob.errors
        require(not errors, f"errors on the pages: {errors}")
        yield inspect.getdoc(check)
