"""Turns texts into vectors with a sentence embedding model in ONNX format.

The libraries are imported late, because every worker and the web application import this module.
"""

import os
from pathlib import Path

DEFAULT_MODEL = "Xenova/all-MiniLM-L6-v2"
TOKENS_MAX = 256


def model_files() -> list[str]:
    """Return the paths of the tokenizer and the network, and download them unless $DOCUMENTS_MODEL is a folder."""
    from huggingface_hub import hf_hub_download

    model, names = os.environ.get("DOCUMENTS_MODEL", DEFAULT_MODEL), ("tokenizer.json", "onnx/model.onnx")
    return [str(Path(model, name)) if Path(model).is_dir() else hf_hub_download(model, name) for name in names]


class Model:
    def __init__(self) -> None:
        os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # otherwise ONNX Runtime reports its use to Microsoft
        from onnxruntime import InferenceSession
        from tokenizers import Tokenizer

        tokenizer_file, network_file = model_files()
        self._tokenizer = Tokenizer.from_file(tokenizer_file)
        self._tokenizer.enable_truncation(TOKENS_MAX)
        self._tokenizer.enable_padding()
        self._network = InferenceSession(network_file)

    def count_tokens(self, text: str) -> int:
        return len(self._tokenizer.encode(text).ids)

    def embed(self, texts: list[str]) -> list[bytes]:
        """Return a normalized float32 vector for each text."""
        import numpy

        encodings = self._tokenizer.encode_batch(texts)
        inputs = {
            "input_ids": numpy.array([one.ids for one in encodings]),
            "attention_mask": numpy.array([one.attention_mask for one in encodings]),
            "token_type_ids": numpy.array([one.type_ids for one in encodings]),
        }
        tokens = self._network.run(None, {one.name: inputs[one.name] for one in self._network.get_inputs()})[0]
        sums = (tokens * inputs["attention_mask"][:, :, None]).sum(axis=1)
        return [(vector / numpy.linalg.norm(vector)).astype("float32").tobytes() for vector in sums]
