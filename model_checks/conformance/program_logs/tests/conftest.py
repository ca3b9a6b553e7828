from telegraft.model_checks.explorer.tests.conftest import without_classes_of_earlier_models  # noqa: F401
