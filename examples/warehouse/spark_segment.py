"""Copies the allowed rows of segment.parquet to allowed.parquet."""

from collections.abc import Iterable, Iterator

import pandas as pd
from consentd import ALLOWING_REASONS, Consentd

# Spark sends a copy of the client to each worker, which has its own sidecar.
consentd = Consentd("http://127.0.0.1:7436")


def check(batches: Iterable[pd.DataFrame]) -> Iterator[pd.DataFrame]:
    """Adds the column reason to each batch of ids. It runs on the workers."""
    for batch in batches:
        yield batch.assign(reason=consentd.reasons("recommendations/web", batch["id"]))


def main() -> None:
    from pyspark.sql import SparkSession
    from pyspark.sql.functions import col

    spark = SparkSession.builder.getOrCreate()

    # The cast prevents Spark from passing large ids to pandas as floats.
    rows = spark.read.parquet("segment.parquet")
    rows = rows.withColumn("id", col("customer_id").cast("string"))

    answers = rows.select("id").distinct().mapInPandas(check, "id string, reason string")
    allowed = answers.where(col("reason").isin(*ALLOWING_REASONS))
    rows.join(allowed, "id", "left_semi").write.parquet("allowed.parquet")


if __name__ == "__main__":
    main()
