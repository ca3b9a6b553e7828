"""A behaviour as a story: what happened, who did it, and only what changed; as text, as a page, as a file."""
