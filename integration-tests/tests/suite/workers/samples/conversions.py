"""Functions that reuse their results, change a view in a loop, or receive large integers."""

from pyflink.table import AggregateFunction, MapView
from pyflink.table.udf import udaf, udf, udtf

SHARED = {"k": [0]}


@udf(result_type="MAP<STRING, ARRAY<INT>>")
def reuse(n):
    SHARED["k"][0] = n
    return SHARED


@udtf(result_types=["ARRAY<INT>"])
def prefixes(n):
    prefix = []
    for item in range(n):
        prefix.append(item)
        yield prefix


class Latest(AggregateFunction):
    def create_accumulator(self):
        return MapView()

    def accumulate(self, accumulator, value):
        for key in accumulator:
            accumulator.remove(key)
        accumulator.put(value, value)

    def get_value(self, accumulator):
        return sum(accumulator.values())


latest = udaf(Latest(), result_type="INT")
unchanged = udf(lambda values: values, result_type="BIGINT", func_type="pandas")
