//! Pretty-prints JSON as Jackson does: one property per line, and arrays on a single line.

/// Adds indentation to compact JSON.
pub(crate) fn indent(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() * 2);
    let mut open = Vec::new();
    let mut in_string = false;
    let mut bytes = text.iter().copied().peekable();

    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if in_string => {
                out.push(byte);
                out.extend(bytes.next());
            }
            b'"' => {
                in_string = !in_string;
                out.push(byte);
            }
            _ if in_string => out.push(byte),
            b'{' | b'[' => {
                out.push(byte);
                if bytes.peek().is_some_and(|next| matches!(next, b'}' | b']')) {
                    out.push(b' ');
                    out.extend(bytes.next());
                    continue;
                }
                open.push(byte);
                separate(&mut out, &open);
            }
            b'}' | b']' => {
                let bracket = open.pop();
                if bracket == Some(b'{') {
                    new_line(&mut out, &open);
                } else {
                    out.push(b' ');
                }
                out.push(byte);
            }
            b',' => {
                out.push(byte);
                separate(&mut out, &open);
            }
            b':' => out.extend_from_slice(b" : "),
            _ => out.push(byte),
        }
    }
    out
}

/// Writes the whitespace before a property or an element.
fn separate(out: &mut Vec<u8>, open: &[u8]) {
    if open.last() == Some(&b'{') {
        new_line(out, open);
    } else {
        out.push(b' ');
    }
}

fn new_line(out: &mut Vec<u8>, open: &[u8]) {
    out.push(b'\n');
    let depth = open.iter().filter(|&&bracket| bracket == b'{').count();
    out.extend(std::iter::repeat_n(b' ', 2 * depth));
}
