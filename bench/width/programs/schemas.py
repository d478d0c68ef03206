"""The Avro schemas of an order and of a sale."""


def record(name: str, /, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


ORDER = record(
    "Order",
    id="long",
    status="string",
    note=["null", "string"],
    placed={"type": "long", "logicalType": "timestamp-micros"},
    total="double",
    customer=record("Customer", id="long", email="string", city="string"),
    lines={"type": "array", "items": record("Line", sku="string", quantity="long", price="double")},
)
SALE = record(
    "Sale",
    id="long",
    customer="string",
    city="string",
    quantity="long",
    amount="double",
    day={"type": "int", "logicalType": "date"},
    paid="boolean",
    sku="string",
)
