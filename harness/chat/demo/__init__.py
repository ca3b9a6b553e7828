"""The parts of ``telegraft demo`` that let people watch a run and chat on its nodes."""
