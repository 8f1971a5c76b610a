"""Task results: `result_reader.py` reads them from Kafka into an index."""
