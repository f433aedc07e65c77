// Two states of a znode, line by line. Values are hostile, so the work and what is shown are bounded.

import { html, useMemo } from '../vendor/preact.js';
import { usePoll } from '../api.js';
import { bytes, count, plain } from '../format.js';
import { aclLines } from '../tree/change.js';
import { dump, fromBase64, gunzip, indentedText, toText } from '../tree/value.js';

/** @import { Content } from '../types.js' */
/** @typedef {[sign: string, text: string]} Line */

const PAIRS_MAX = 1e6;
const LINES_MAX = 300;
const LINES_COMPARED_MAX = 5e4;
const CHARS_MAX = 1000;
const HEX_BYTES_MAX = 64e3;
const CONTEXT = 3;

/** By the longest common subsequence. Of too many lines, all are removed and all added. @param {string[]} old @param {string[]} next */
function aligned(old, next) {
  const width = next.length + 1;
  const common = new Uint16Array(old.length * next.length <= PAIRS_MAX ? (old.length + 1) * width : 0);
  for (let i = old.length - 1; i >= 0 && common.length > 0; i--) {
    for (let j = next.length - 1; j >= 0; j--) {
      const at = i * width + j;
      common[at] = old[i] === next[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = [];
  for (let i = 0, j = 0; i < old.length || j < next.length; ) {
    if (old[i] === next[j]) lines.push([' ', (j++, old[i++])]);
    else if (i < old.length && (j === next.length || !(common[(i + 1) * width + j] < common[i * width + j + 1]))) lines.push(['-', old[i++]]);
    else lines.push(['+', next[j++]]);
  }
  return lines;
}

/** The lines that differ, with a few around them. @param {string[]} old @param {string[]} next @returns {Line[]} */
function compare(old, next) {
  let [head, tail] = [0, 0];
  const shorter = Math.min(old.length, next.length);
  while (head < shorter && old[head] === next[head]) head++;
  while (head + tail < shorter && old.at(-1 - tail) === next.at(-1 - tail)) tail++;
  /** @param {string[]} all */
  const middle = all => all.slice(Math.max(0, head - CONTEXT - 1), all.length - Math.max(0, tail - CONTEXT - 1));
  const lines = aligned(middle(old).slice(0, LINES_COMPARED_MAX), middle(next).slice(0, LINES_COMPARED_MAX));
  const isShown = lines.map((_, at) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(it => it[0] !== ' '));
  return lines.flatMap((line, at) => (isShown[at] ? [line] : isShown[at - 1] === false ? [] : [[' ', '…']]));
}

/** JSON is indented, unless only its spaces differ. @param {Uint8Array[]} values */
function textsOf(values) {
  const texts = values.map(toText);
  if (texts.includes(null)) return values.map(it => dump(it.subarray(0, HEX_BYTES_MAX)));
  const indented = texts.map(indentedText);
  return indented[0] === indented[1] ? texts : indented;
}

/** The content of each gzip value, and null for any other. @param {(Content | undefined)[]} sides */
const unpack = sides => Promise.all(sides.map(it => gunzip(fromBase64(it?.value)).catch(() => null)));

/** @param {{ title: string, lines: Line[] }} props */
function Lines({ title, lines }) {
  /** @param {Line} line */
  const show = ([sign, text]) => {
    const content = `${sign} ${plain(text.slice(0, CHARS_MAX)).replaceAll('\r', '\\r')}${text.length > CHARS_MAX ? '…' : ''}`;
    return sign === '+' ? html`<ins class="good">${content}</ins>` : sign === '-' ? html`<del class="bad">${content}</del>` : html`<span>${content}</span>`;
  };
  return html`
    <small>${title}</small>
    ${lines.length > 0 && html`<pre class="difference">${lines.slice(0, LINES_MAX).map(show)}</pre>`}
    ${lines.length > LINES_MAX && html`<small>And ${count(lines.length - LINES_MAX)} more lines</small>`}`;
}

/** A side is missing if the znode does not exist there. @param {{ before?: Content, after?: Content }} props */
export function Difference({ before, after }) {
  /** @type {(Uint8Array | null)[] | undefined} */
  const unpacked = usePoll(() => unpack([before, after]), `${before?.value} ${after?.value}`, 0).data;
  const value = useMemo(() => {
    if (before && after && before.value === after.value) return null;
    if (!unpacked) return { title: 'Value', lines: [] };
    const values = [before, after].map((it, at) => unpacked[at] ?? fromBase64(it?.value));
    const [old, next] = textsOf(values).map(it => (it ? it.split('\n') : []));
    const lines = compare(old, next);
    const sizes = [before, after].flatMap((it, at) => (it ? [it.value === null ? 'null' : `${bytes(values[at].length)}${unpacked[at] ? ' gunzipped' : ''}`] : []));
    const isTruncated = values.some(it => it.length > HEX_BYTES_MAX) && values.some(it => toText(it) === null);
    const isLong = Math.max(old.length, next.length) > LINES_COMPARED_MAX;
    const limit = isTruncated ? `Only the first ${bytes(HEX_BYTES_MAX)} are compared` : isLong && `At most ${count(LINES_COMPARED_MAX)} lines are compared`;
    return { title: `Value: ${sizes.join(', then ')}${limit ? `. ${limit}` : ''}`, lines };
  }, [before, after, unpacked]);
  const acl = compare(aclLines(before?.acl ?? []), aclLines(after?.acl ?? []));
  const hasAcl = acl.some(it => it[0] !== ' ');
  return html`
    <div class="differences">
      ${value && html`<${Lines} ...${value} />`}${hasAcl && html`<${Lines} title="ACL" lines=${acl} />`}
      ${!value && !hasAcl && html`<p class="soft">The value and the ACL are the same before and after.</p>`}
    </div>`;
}
