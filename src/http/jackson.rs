//! Formats JSON exactly as Jackson does in Apache's AdminServer, because health checks search for text like `"error" :
//! null`.

use serde_json::Value;

pub(crate) fn pretty(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    write_value(&mut out, value, 0);
    out
}

fn write_value(out: &mut Vec<u8>, value: &Value, depth: usize) {
    const INFALLIBLE: &str = "writing to a Vec cannot fail";
    let new_line = |out: &mut Vec<u8>, depth: usize| {
        out.push(b'\n');
        out.resize(out.len() + 2 * depth, b' ');
    };
    match value {
        Value::Object(fields) if fields.is_empty() => out.extend(b"{ }"),
        Value::Object(fields) => {
            for (at, (name, field)) in fields.iter().enumerate() {
                out.push(if at == 0 { b'{' } else { b',' });
                new_line(out, depth + 1);
                serde_json::to_writer(&mut *out, name).expect(INFALLIBLE);
                out.extend(b" : ");
                write_value(out, field, depth + 1);
            }
            new_line(out, depth);
            out.push(b'}');
        }
        Value::Array(items) if items.is_empty() => out.extend(b"[ ]"),
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                out.extend(if at == 0 { b"[ " } else { b", " });
                write_value(out, item, depth);
            }
            out.extend(b" ]");
        }
        plain => serde_json::to_writer(out, plain).expect(INFALLIBLE),
    }
}
