import pytest

from telegraft.harness.tests.installation import Installation


@pytest.fixture(scope="session")
def installation(request, tmp_path_factory):
    """The wheel without extras."""
    run_folder = tmp_path_factory.getbasetemp()
    if hasattr(request.config, "workerinput"):  # each worker of xdist has a folder in that of the run
        run_folder = run_folder.parent
    folder = run_folder / "installation"
    folder.mkdir(exist_ok=True)
    return Installation(folder)
