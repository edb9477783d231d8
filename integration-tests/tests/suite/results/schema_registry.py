"""Confluent's serializers as the peer of the test in schema_registry.rs.

Usage: schema_registry.py BROKERS REGISTRY_URL. The program produces the input topics and prints the URL of a proxy.
Then it answers each line `TOPIC FORMAT` with a JSON array of the topic's records, as Confluent's deserializers read them.
"""

import contextlib
import json
import sys
import threading
import urllib.error
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
    topic_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
    text_format,
    timestamp_pb2,
)

BROKERS, REGISTRY = sys.argv[1:]
BY_TOPIC = {"subject.name.strategy": topic_subject_name_strategy}
IN_HEADER = {**BY_TOPIC, "schema.id.serializer": header_schema_id_serializer}
DRAFT = {"$schema": "http://json-schema.org/draft-07/schema#"}
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Proxy(BaseHTTPRequestHandler):
    """Adds what the real registry lacks: GUIDs, and the subjects `locked-*`, under which nothing can be registered."""

    def do_GET(self):
        self.forward(None)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path.startswith("/subjects/locked-") and "/versions" in self.path:
            self.answer(403, {"error_code": 40301, "message": "not permitted"})
        else:
            self.forward(body)

    def forward(self, body):
        path = self.path.split("?")[0]
        if path.startswith("/schemas/guids/"):
            path = f"/schemas/ids/{uuid.UUID(path.split('/')[-1]).int >> 64}"
        try:
            response = HTTP.open(urllib.request.Request(REGISTRY + path, body, {"Content-Type": "application/json"}))
        except urllib.error.HTTPError as error:
            response = error
        answer = json.load(response)
        if "id" in answer:
            answer["guid"] = str(uuid.UUID(int=answer["id"] << 64))
        self.answer(response.status, answer)

    def answer(self, status, answer):
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        # A job that fails closes its connections.
        with contextlib.suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_):
        pass


server = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
threading.Thread(target=server.serve_forever, daemon=True).start()
PROXY = f"http://127.0.0.1:{server.server_port}"
registry = SchemaRegistryClient({"url": PROXY})
producer = Producer({"bootstrap.servers": BROKERS})


def send(topic, serializer, value, key_serializer=None, key=None):
    headers = []
    value = serializer(value, SerializationContext(topic, MessageField.VALUE, headers))
    if key_serializer:
        key = key_serializer(key, SerializationContext(topic, MessageField.KEY, headers))
    producer.produce(topic, value, key, headers=headers)


def produce_json():
    address = {**DRAFT, "type": "object", "properties": {"city": {"type": "string"}}}
    registry.register_schema("address", Schema(json.dumps(address), "JSON"))

    def schema(**added):
        properties = {"id": {"type": "integer", "minimum": 1}, "address": {"$ref": "address.json"}, **added}
        text = {**DRAFT, "title": "Customer", "type": "object", "properties": properties, "required": ["id"]}
        text["additionalProperties"] = False
        return Schema(json.dumps(text), "JSON", [SchemaReference("address.json", "address", 1)])

    new = schema(seen={"type": "string", "format": "date-time"})
    send("json-in", JSONSerializer(schema(), registry, conf=BY_TOPIC), {"id": 1, "address": {"city": "Zürich"}})
    send("json-in", JSONSerializer(new, registry, conf=BY_TOPIC), {"id": 2, "seen": "2026-01-02T04:04:05.5+01:00"})
    send("json-in", JSONSerializer(new, registry, conf=IN_HEADER), {"id": 3, "address": {}})
    SchemaRegistryClient({"url": REGISTRY}).register_schema("locked-json-value", new)


def order_class(fields):
    item = 'name: "shop/item.proto" message_type { name: "Item" field { name: "sku" number: 1 type: TYPE_STRING } }'
    order = f"""name: "order.proto" dependency: ["shop/item.proto", "google/protobuf/timestamp.proto"]
        message_type {{ name: "Other" }}
        message_type {{ name: "Order" field {{ name: "id" number: 1 type: TYPE_INT64 }} {fields} }}"""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for text in (item, order):
        file = text_format.Parse(f'syntax: "proto3" package: "shop" {text}', descriptor_pb2.FileDescriptorProto())
        pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def produce_protobuf():
    old = order_class('field { name: "note" number: 2 type: TYPE_STRING }')
    new = order_class("""field { name: "remark" number: 2 type: TYPE_STRING }
        field { name: "items" number: 3 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".shop.Item" }
        field { name: "placed" number: 4 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" }""")
    send("proto-in", ProtobufSerializer(old, registry, BY_TOPIC), old(id=1, note="old"))
    second = new(id=2, remark="new", items=[{"sku": "a"}], placed={"seconds": 86400, "nanos": 1000})
    send("proto-in", ProtobufSerializer(new, registry, BY_TOPIC), second)
    # The payload of this record is empty.
    send("proto-in", ProtobufSerializer(new, registry, IN_HEADER), new())
    direct = ProtobufSerializer(new, SchemaRegistryClient({"url": REGISTRY}), BY_TOPIC)
    direct(new(), SerializationContext("locked-proto", MessageField.VALUE))


def produce_avro():
    def schema(name, /, **fields):
        fields = [{"name": field, "type": of} for field, of in fields.items()]
        return json.dumps({"type": "record", "name": name, "fields": fields})

    for conf, rows in ((BY_TOPIC, [(1, "ann"), (2, "bob")]), (IN_HEADER, [(1, None), (3, "cy")])):
        keys = AvroSerializer(registry, schema("Key", id="long"), conf=conf)
        values = AvroSerializer(registry, schema("User", name="string"), conf=conf)
        for key, name in rows:
            send("avro-in", values, name and {"name": name}, keys, {"id": key})


def read_protobuf(data, context):
    """Decodes a message with the class of the subject's latest schema, which the deserializer itself compiles."""
    compiler = ProtobufDeserializer(timestamp_pb2.Timestamp, BY_TOPIC, registry)
    latest = registry.get_latest_version(f"{context.topic}-{context.field}")
    file, pool = compiler._get_parsed_schema(latest.schema)
    name = ".".join(filter(None, [file.package, file.message_type[-1].name]))
    deserializer = ProtobufDeserializer(message_factory.GetMessageClass(pool.FindMessageTypeByName(name)), BY_TOPIC, registry)
    return json_format.MessageToDict(deserializer(data, context), preserving_proto_field_name=True)


def consume(topic, schema_type):
    deserialize = {
        "avro": AvroDeserializer(registry, conf=BY_TOPIC),
        "json": JSONDeserializer(None, schema_registry_client=registry, conf=BY_TOPIC),
        "proto": read_protobuf,
    }[schema_type]
    consumer = Consumer({"bootstrap.servers": BROKERS, "group.id": "test", "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, 0, 0)])
    records = []
    for _ in range(consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=60)[1]):
        record = consumer.poll(60)
        headers = record.headers() or []
        parts = ((record.key(), MessageField.KEY), (record.value(), MessageField.VALUE))
        key, value = (
            None if data is None else deserialize(data, SerializationContext(topic, field, headers)) for data, field in parts
        )
        records.append([key, value, [name for name, _ in headers]])
    consumer.close()
    return records


produce_json()
produce_protobuf()
produce_avro()
assert producer.flush(60) == 0
print(PROXY, flush=True)
for line in sys.stdin:
    print(json.dumps(consume(*line.split()), default=str), flush=True)
