"""Three services that know nothing of OpenTelemetry: `shop.py SERVICE BOOTSTRAP NAME SOCKET`."""

import socket
import sys

import logeion
from logeion import Topic, streams


def web(bootstrap: str, orders: Topic[str, str], mails: Topic[str, str]) -> None:
    import fastapi
    import uvicorn

    app = fastapi.FastAPI()
    with logeion.connect(bootstrap) as client, client.producer() as producer:

        @app.post("/orders")
        def order(body: dict[str, str]) -> None:
            producer.send(orders, body["user"], body["id"]).result()

        uvicorn.Server(uvicorn.Config(app, log_level="warning")).run([socket.socket(fileno=int(sys.argv[4]))])


def processor(bootstrap: str, orders: Topic[str, str], mails: Topic[str, str]) -> None:
    shop = streams.Processor(f"{orders.name}-shop")

    @shop.on(shop.repartition(orders, by=lambda order: order.value))
    def thank(order: streams.Record[str, str], task: streams.Task) -> None:
        task.send(mails, f"Thank you, {order.key}", order.key)

    streams.run(shop, bootstrap, state_dir="state")


def worker(bootstrap: str, orders: Topic[str, str], mails: Topic[str, str]) -> None:
    with logeion.connect(bootstrap) as client:
        for job in client.queue(mails, group=mails.name, safe=False):
            try:
                with job:
                    if job.delivery_count == 1:
                        raise ConnectionError(job.value)
            except ConnectionError:
                continue


if __name__ == "__main__":
    service, address, name = sys.argv[1:4]
    globals()[service](address, *(Topic(f"{name}-{part}", key=str, value=str) for part in ("orders", "mails")))
