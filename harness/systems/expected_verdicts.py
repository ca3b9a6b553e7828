"""The entry point of ``python -m``. ``telegraft.harness.campaign.track_record.expected_verdicts`` is the program."""

import sys

from telegraft.harness.campaign.track_record.expected_verdicts import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
