"""The Python function of the benchmark."""

from pyflink.table.udf import udf


def make_label(number: int, url: str) -> str:
    return f"{url[url.rfind('/') + 1 :]}-{number % 1000}"


label = udf(make_label, result_type="STRING")
