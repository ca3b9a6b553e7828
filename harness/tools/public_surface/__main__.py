"""Adds what is new to ``public_surface.txt``, unless something that it lists has changed incompatibly."""

from telegraft.harness.tools.public_surface import surface
from telegraft.harness.tools.public_surface.record import LIST, broken, load, merged, text

if __name__ == "__main__":
    released = load() if LIST.exists() else {}
    now = surface()
    if errors := broken(released, now):
        remedy = f"Restore what was released. Delete anything else from harness/tests/{LIST.name} first."
        raise SystemExit("\n".join([*errors, remedy]))
    LIST.write_text(text(merged(released, now)), encoding="utf-8")
