"""Writes ../avro.json: schemas and values drawn at random, as fastavro writes and reads them.

    pip install fastavro && python3 tests/vectors/make/avro.py

`json` is what fastavro reads out of `avro`, spelled as docs/reference/payloads.md says. No two branches of a union look alike in JSON.
"""
import base64, copy, decimal, io, json, math, pathlib, random, uuid

import fastavro
from fastavro.schema import fingerprint, to_parsing_canonical_form

PAIRS = 300
TIMES = {"date": "int", "time-millis": "int", "time-micros": "long", "timestamp-millis": "long", "timestamp-micros": "long",
         "local-timestamp-millis": "long", "local-timestamp-micros": "long"}
for logical, kind in TIMES.items():  # Times stay numbers.
    fastavro.read.LOGICAL_READERS.pop(f"{kind}-{logical}")
draw = random.Random(10)


class Types:
    """Draws types. Each is its schema, what it looks like in JSON, and a function that draws a value of at most a depth."""

    def __init__(self):
        self.named, self.count = [], 0

    def name(self, space):
        self.count += 1
        short, own = f"T{self.count}", draw.choice([space, space, "com.shop", "org.bank.v2"])
        full = f"{own}.{short}" if own else short
        schema = {"name": short} if own == space else draw.choice([{"name": full}, {"name": short, "namespace": own}])
        if draw.random() < 0.3:
            schema["aliases"] = [f"Old{short}"]
        return schema, full, own

    def keep(self, full, space, looks, value):
        if space:  # One without a namespace cannot be named from within one.
            self.named.append((full, looks, value))

    def any(self, space, depth):
        kinds = [self.plain] * 3 + [self.time, self.decimal, self.enum, self.fixed, self.again]
        return draw.choice(kinds + ([self.record, self.record, self.many, self.many, self.union, self.union] if depth else []))(space, depth)

    def plain(self, *_):
        number = lambda bits: draw.choice([0, -1, 2 ** bits - 1, -2 ** bits, draw.randrange(-2 ** bits, 2 ** bits), draw.randrange(300)])
        text = lambda _: "".join(draw.choices('abc 019"\\\n\0é€😀', k=draw.randrange(9)))
        return draw.choice([
            ("null", "null", lambda _: None), ("boolean", "boolean", lambda _: draw.random() < 0.5),
            ("int", "number", lambda _: number(31)), ({"type": "long"}, "number", lambda _: number(63)),
            ("float", "number", lambda _: draw.randrange(-999, 999) / 8),
            ("double", "number", lambda _: draw.uniform(-1, 1) * 10.0 ** draw.randrange(-300, 300)),
            ("bytes", "text", lambda _: draw.randbytes(draw.randrange(7))), ("string", "text", text),
            ({"type": "string", "avro.java.string": "String"}, "text", text),
            ({"type": "string", "logicalType": "nobody-knows"}, "text", text),
            ({"type": "string", "logicalType": "uuid"}, "text", lambda _: uuid.UUID(int=draw.getrandbits(128))),
        ])

    def time(self, *_):
        logical, kind = draw.choice(list(TIMES.items()))
        return {"type": kind, "logicalType": logical}, "number", lambda _: draw.randrange(2 ** (26 if kind == "int" else 50))

    def decimal(self, space, _):
        precision = draw.randint(1, 27)
        scale = draw.randint(0, precision)
        value = lambda _: decimal.Decimal(draw.randrange(1 - 10 ** precision, 10 ** precision) // 10 ** draw.randrange(precision)).scaleb(-scale)
        schema = {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}
        if draw.random() < 0.6:
            name, full, own = self.name(space)
            schema.update(name, type="fixed", size=math.ceil(precision / 2.4) + 1)
            self.keep(full, own, "text", value)
        return schema, "text", value

    def enum(self, space, _):
        (name, full, own), symbols = self.name(space), draw.sample(["NEW", "PAID", "sent", "_lost", "X9"], draw.randint(1, 5))
        value = lambda _: draw.choice(symbols)
        self.keep(full, own, "text", value)
        return {"type": "enum", **name, "symbols": symbols, **draw.choice([{}, {"default": symbols[0]}])}, "text", value

    def fixed(self, space, _):
        (name, full, own), size = self.name(space), draw.randint(1, 9)
        value = lambda _: draw.randbytes(size)
        self.keep(full, own, "text", value)
        return {"type": "fixed", **name, "size": size}, "text", value

    def again(self, space, depth):
        if not self.named:
            return self.plain()
        full, looks, value = draw.choice(self.named)
        own, short = full.rsplit(".", 1)
        return (short if own == space else full), looks, value

    def many(self, space, depth):
        schema, _, value = self.any(space, depth - 1)
        if draw.random() < 0.5:
            return {"type": "array", "items": schema}, "list", lambda depth: [value(depth) for _ in range(draw.randrange(4))]
        keys = lambda: sorted(draw.sample(["", "a", "b c", "é"], draw.randrange(4)))
        return {"type": "map", "values": schema}, "object", lambda depth: {key: value(depth) for key in keys()}

    def union(self, space, depth):
        branches = {}
        for _ in range(draw.randint(1, 4)):
            known = len(self.named)
            schema, looks, value = self.any(space, depth - 1)
            if looks == "union" or looks in branches:
                del self.named[known:]
            else:
                branches[looks] = schema, value
        branches.setdefault("null", ("null", lambda _: None))
        return [schema for schema, _ in branches.values()], "union", lambda depth: draw.choice(list(branches.values()))[1](depth)

    def record(self, space, depth):
        (name, full, own), fields, values = self.name(space), [], {}
        for place in range(draw.randint(1, 6)):
            schema, _, values[f"f{place}"] = self.any(own, depth - 1)
            fields.append({"name": f"f{place}", "type": schema, **draw.choice([{}, {}, {"aliases": [f"old{place}"]}, {"doc": "é"}])})
            if schema in ("int", "string", "bytes"):
                fields[-1]["default"] = {"int": 7, "string": "none", "bytes": "\u00ff"}[schema]
        value = lambda depth: {name: value(depth) for name, value in values.items()}
        if draw.random() < 0.3:
            fields.append({"name": "next", "type": ["null", full], "default": None})
            values["next"] = lambda depth: value(depth - 1) if depth and draw.random() < 0.6 else None
        self.keep(full, own, "object", value)
        return {"type": "record", **name, "fields": fields}, "object", value


def spelled(value):
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return format(value, "f") if isinstance(value, decimal.Decimal) else str(value)


def pair():
    types, known = Types(), {}
    references = [types.record("", 1)[0] for _ in range(draw.choice([0, 0, 1, 3]))]
    schema, _, value = (types.record if draw.random() < 0.9 else types.any)("", 3)
    for reference in references:
        fastavro.parse_schema(copy.deepcopy(reference), known)
    parsed, avro = fastavro.parse_schema(copy.deepcopy(schema), known), io.BytesIO()
    if isinstance(parsed, (str, list)) and references:
        return pair()
    fastavro.schemaless_writer(avro, parsed, value(2))
    entry = {"schema": schema, "references": references, "avro": avro.getvalue(),
             "json": fastavro.schemaless_reader(io.BytesIO(avro.getvalue()), parsed)}
    if not references:
        entry["fingerprint"] = fingerprint(to_parsing_canonical_form(parsed), "CRC-64-AVRO")
    line = json.dumps(entry, default=spelled, separators=(",", ":"))
    return line if len(line) < 4000 else pair()


(pathlib.Path(__file__).parent.parent / "avro.json").write_text("[\n" + ",\n".join(pair() for _ in range(PAIRS)) + "\n]\n")
