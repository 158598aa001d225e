"""The texts in these tests are those that Airflow 2.11 prints for an XCom."""

import pytest

from quorate._airflow.past.printed import Unreadable, restored


def test_times_get_their_stored_form_and_plain_values_stay() -> None:
    zone = "(Asia/Shanghai,pendulum.tz.timezone.Timezone,1,True)"
    text = f"pendulum.datetime.DateTime@version=2(timestamp=1767196800.0,tz={zone})"
    tz = ["Asia/Shanghai", "pendulum.tz.timezone.Timezone", 1, True]
    time = {
        "__classname__": "pendulum.datetime.DateTime",
        "__version__": 2,
        "__data__": {"timestamp": 1767196800.0, "tz": tz},
    }
    assert restored({"at": [text], "id": "007"}) == {"at": [time], "id": "007"}


@pytest.mark.parametrize("text", ["(1,2)", "decimal.Decimal@version=1(1.5)"])
def test_other_objects_are_not_taken_for_strings(text: str) -> None:
    with pytest.raises(Unreadable):
        restored([text])
