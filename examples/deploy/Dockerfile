# Build in a directory that contains `shop.py` and a checkout of Quorate named `quorate`.
FROM python:3.12-slim
COPY quorate /src/quorate
RUN pip install --no-cache-dir /src/quorate && useradd --create-home --uid 10001 --user-group quorate
# A new Docker volume takes its owner from this directory.
RUN install -d -o quorate -g quorate /data
COPY shop.py /app/
WORKDIR /app
# Numeric, so that Kubernetes can verify that it is not root.
USER 10001
ENTRYPOINT ["quorate", "node"]
