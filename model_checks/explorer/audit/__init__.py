"""The parts of ``model_audit``, which tests what a search assumes about a model."""
