"""The other systems that the benchmarks compare with Quorate: Celery, Huey, etcd and unmodified pysyncobj."""
