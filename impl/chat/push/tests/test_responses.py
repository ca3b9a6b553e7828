import pytest

from telegraft.impl.chat.push.responses import Response


@pytest.mark.parametrize(
    ("retry_after", "pause_s"),
    [
        ("90", 90),
        ("9" * 400, 3600),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 60),
        ("Thu Jan  1 00:02:00 1970", 60),
        ("Fri, 31 Dec 9999 23:59:59 GMT", 3600),
        *(
            (text, 2)
            for text in ("", "0", "-5", "nan", "\u00b2", "Thu, 01 Jan 1970 00:00:00 GMT", "1 Jan 99999999999 0:0")
        ),
    ],
)
def test_retry_after_counts_between_the_backoff_and_an_hour(retry_after, pause_s):
    assert Response(429, retry_after).pause_s(failures=1, now_s=60) == pause_s
