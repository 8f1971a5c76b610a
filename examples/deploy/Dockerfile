# From the root of a checkout: docker build -f examples/deploy/Dockerfile .
FROM python:3.12-slim
COPY . /src/quorate
RUN pip install --no-cache-dir /src/quorate && useradd --create-home --uid 10001 --user-group quorate
# A new Docker volume takes its owner from this directory.
RUN install -d -o quorate -g quorate /data
# Put your own handlers here.
COPY examples/deploy/shop.py /app/
WORKDIR /app
# Numeric, so that Kubernetes can verify that it is not root.
USER 10001
ENTRYPOINT ["quorate", "node"]
