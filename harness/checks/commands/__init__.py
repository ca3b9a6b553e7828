"""The checks that run what a TOML file names: its ``check``, its ``load`` and its ``protocol``."""
