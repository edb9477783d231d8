"""Functions that are written for PyFlink."""

from pyflink.common import Row
from pyflink.table import AggregateFunction, DataTypes, MapView, ScalarFunction
from pyflink.table.udf import udaf, udf, udtf


class Describe(ScalarFunction):
    def open(self, function_context):
        self.calls = function_context.get_metric_group().counter("calls")
        self.prefix = function_context.get_job_parameter("prefix", "unset")

    def eval(self, *values):
        self.calls.inc()
        return f"{self.prefix} {values!r}"


class DistinctSum(AggregateFunction):
    def create_accumulator(self):
        return Row(MapView(), 0)

    def accumulate(self, accumulator, value, difference=1):
        before = accumulator[0][value] or 0
        accumulator[0].put(value, before + difference)
        accumulator[1] += value * (bool(before + difference) - bool(before))

    def retract(self, accumulator, value):
        self.accumulate(accumulator, value, -1)

    def get_value(self, accumulator):
        return accumulator[1]

    def get_result_type(self):
        return DataTypes.BIGINT()

    def get_accumulator_type(self):
        counts = DataTypes.MAP_VIEW(DataTypes.BIGINT(), DataTypes.INT())
        return DataTypes.ROW([DataTypes.FIELD("f0", counts), DataTypes.FIELD("f1", DataTypes.BIGINT())])


@udf(result_type="ROW<name STRING, scores MAP<STRING, ARRAY<INT>>>")
def nest(n, text):
    return Row(scores={"k": [n, None]}, name=text)


@udtf(result_types=[DataTypes.STRING(), DataTypes.INT()])
def words(text):
    for word in (text or "").split():
        yield word, len(word)


@udf(result_type=DataTypes.STRING(), func_type="pandas")
def shout(texts):
    return texts.str.upper()


described = udf(Describe(), result_type=DataTypes.STRING())
negated = udf(lambda value: -value, result_type=DataTypes.DECIMAL(38, 18))
doubled = udf(lambda values: values * 2, result_type="BIGINT", func_type="pandas")
distinct_sum = udaf(DistinctSum())
