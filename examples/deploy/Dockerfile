# Build in a directory that contains `shop.py` and a checkout of Quorate named `quorate`.
FROM python:3.12-slim
COPY quorate /src/quorate
RUN pip install --no-cache-dir /src/quorate && useradd --create-home quorate
COPY shop.py /app/
WORKDIR /app
USER quorate
ENTRYPOINT ["quorate", "node"]
