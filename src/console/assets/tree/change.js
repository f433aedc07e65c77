// The dialogs that change the tree. Each sends the version that it has shown, so it cannot undo what it has not seen.

import { html, useState } from '../vendor/preact.js';
import { get, post, useApi } from '../api.js';
import { bytes, childOf, count, parentOf, plain, plural, treeUrl } from '../format.js';
import { Asked, Choice, Dialog, Field, Figures, Missing, Notice, Prose, Table } from '../parts.js';
import { fromBase64, indentedText, isJson, toBase64, toHex, toText } from './value.js';

/** By their bits, the lowest first. */
export const PERMISSIONS = ['read', 'write', 'create', 'delete', 'admin'];

/** A text area changes line ends. If all are CR LF they are put back; a value with any other carriage return is edited as bytes. */
function draftOf(value) {
  const text = toText(fromBase64(value));
  if (text?.includes('\r') && !/[\r\n]/.test(text.replaceAll('\r\n', ''))) return { isCrLf: true, text: text.replaceAll('\r\n', '\n') };
  return text === null || text.includes('\r') ? { isHex: true, text: toHex(fromBase64(value)) } : { text };
}

function valueOf({ isHex, isCrLf, text }) {
  if (!isHex) return toBase64(new TextEncoder().encode(isCrLf ? text.replaceAll('\n', '\r\n') : text));
  const digits = text.replace(/\s/g, '');
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error('Each byte must be two hexadecimal digits.');
  return toBase64((digits.match(/../g) ?? []).map(it => parseInt(it, 16)));
}

const Editor = ({ label, draft, onDraft }) => html`
  <label class="field">${label}${draft.isHex && ', in hex'}${draft.isCrLf && ', with CR LF'}
    <textarea class="mono" rows="12" ref=${area => area && (area.spellcheck = false)} value=${draft.text} readOnly=${!onDraft}
      onInput=${event => onDraft({ ...draft, text: event.target.value })} />
  </label>`;

function jsonFault(text) {
  try {
    JSON.parse(text);
  } catch (error) {
    return plain(error.message);
  }
}

export function Edit({ node, onClose }) {
  const [read] = useState(() => draftOf(node.value));
  const [draft, setDraft] = useState(read);
  const [theirs, setTheirs] = useState();
  const [agreed, setAgreed] = useState();
  const { path, version, czxid } = theirs ?? node;
  const save = () => post('set', { path, version, czxid, value: valueOf(draft) }).catch(async error => {
    if (error.status !== 409) throw error;
    const now = await get('node', { path });
    setTheirs({ ...now, draft: draftOf(now.value) });
    return false;
  });
  return html`
    <${Dialog} title="Edit ${plain(path)}" kind=${theirs ? 'widest' : 'wider'} action="Save" isReady=${agreed === theirs} isDraft=${draft.text !== read.text} onSubmit=${save} onClose=${onClose}>
      ${theirs && html`<${Notice} tone="bad"><strong>Somebody else has changed this znode.</strong> Nothing was saved. Merge their change into yours, or cancel.<//>`}
      <div class="versions">
        ${theirs && html`<${Editor} key="read" label="You read version ${node.version}" draft=${read} />`}
        ${theirs && html`<${Editor} key="theirs" label="Theirs is version ${version}" draft=${theirs.draft} />`}
        <${Editor} key="yours" label="Your value" draft=${draft} onDraft=${setDraft} />
      </div>
      <div class="check soft">
        ${isJson(draft.text) && html`<button type="button" onClick=${() => setDraft({ ...draft, text: indentedText(draft.text) })}>Indent JSON</button>`}
        ${!draft.isHex && `${plural(draft.text.split('\n').length, 'line')}, ${bytes(new Blob([draft.text]).size)}`}
      </div>
      ${isJson(read.text) && !isJson(draft.text) && html`<${Notice} tone="warning">The value was JSON, and yours is not. ${jsonFault(draft.text)}<//>`}
      ${theirs && html`
        <label class="check">
          <input type="checkbox" checked=${agreed === theirs} onChange=${event => setAgreed(event.target.checked && theirs)} />
          Replace version ${version} with mine
        </label>`}
    <//>`;
}

const ACCESS = { 'As the parent': 'parent', 'Only me': 'creator', Everybody: 'open' };

export function Create({ node, onClose }) {
  const [name, setName] = useState('');
  const [draft, setDraft] = useState({ text: '' });
  const [access, setAccess] = useState('As the parent');
  const create = async () => {
    await post('create', { path: childOf(node.path, name), value: valueOf(draft), access: ACCESS[access] });
    location.hash = treeUrl(childOf(node.path, name));
  };
  return html`
    <${Dialog} title="New child of ${plain(node.path)}" kind="wider" action="Create" isReady=${name !== ''} isDraft=${name !== '' || draft.text !== ''} onSubmit=${create} onClose=${onClose}>
      <${Field} label="Name" value=${name} onText=${setName} />
      <${Editor} label="Your value" draft=${draft} onDraft=${setDraft} />
      <div class="check">ACL <${Choice} label="ACL" options=${Object.keys(ACCESS)} value=${access} onChoose=${setAccess} /></div>
    <//>`;
}

const entryText = ({ scheme, id, perms }) => `${scheme}:${id} may ${PERMISSIONS.filter((_, bit) => perms & (1 << bit)).join(', ')}`;
export const aclLines = acl => acl.map(entryText);

export function EditAcl({ node, onClose }) {
  const [acl, setAcl] = useState(node.acl);
  const [theirs, setTheirs] = useState();
  // The permissions that a list would take from the user, and whether the user accepts that.
  const [review, setReview] = useState({});
  const [agreed, setAgreed] = useState();
  const { path, aversion, czxid } = theirs ?? node;
  const lost = review.acl === acl ? review.lost : [];
  const save = async () => {
    const change = { path, version: aversion, czxid, acl };
    try {
      const found = lost.length > 0 ? [] : (await post('acl', { ...change, is_preview: true })).lost;
      if (found.length === 0) return await post('acl', change);
      setReview({ acl, lost: found });
    } catch (error) {
      if (error.status !== 409) throw error;
      setTheirs(await get('node', { path }));
    }
    return false;
  };
  const change = (entry, fields) => setAcl(acl.map(it => (it === entry ? { ...it, ...fields } : it)));
  const text = (title, key) => [title, it => html`
    <input class="mono ${key}" aria-label=${title} value=${it[key]} onInput=${event => change(it, { [key]: event.target.value })} />`];
  const boxes = PERMISSIONS.map((name, bit) => [name, it => html`
    <input type="checkbox" aria-label=${name} checked=${!!(it.perms & (1 << bit))} onChange=${() => change(it, { perms: it.perms ^ (1 << bit) })} />`]);
  const remove = ['Entry', it => html`<button type="button" onClick=${() => setAcl(acl.filter(other => other !== it))}>Remove</button>`];
  return html`
    <${Dialog} title="ACL of ${plain(path)}" kind="widest" action="Save" isDraft=${JSON.stringify(acl) !== JSON.stringify(node.acl)}
      isReady=${acl.length > 0 && agreed === theirs && (lost.length === 0 || !!review.isAccepted)} onSubmit=${save} onClose=${onClose}>
      <${Table} label="Entries" rows=${acl} columns=${[text('Scheme', 'scheme'), text('Id', 'id'), ...boxes, remove]} empty="An ACL needs an entry." />
      <div><button type="button" onClick=${() => setAcl([...acl, { scheme: 'auth', id: '', perms: 31 }])}>Add an entry</button></div>
      <p class="soft">The scheme <code>auth</code> stands for your login. The id of a <code>digest</code> entry is USER:HASH.</p>
      ${theirs && html`
        <${Notice} tone="bad">
          <strong>Somebody else has changed this ACL.</strong> Nothing was saved. It is now:
          <${Table} label="Their entries" rows=${aclLines(theirs.acl)} columns=${[['Entry', plain, 'wrap mono']]} step=${20} />
        <//>
        <label class="check">
          <input type="checkbox" checked=${agreed === theirs} onChange=${event => setAgreed(event.target.checked && theirs)} /> Replace their ACL with mine
        </label>`}
      ${lost.length > 0 && html`
        <${Notice} tone="bad">
          <strong>This ACL locks you out.</strong> It does not give you ${lost.join(' or ')}, so you could not change it back here. Nothing was saved.
        <//>
        <label class="check">
          <input type="checkbox" checked=${!!review.isAccepted} onChange=${event => setReview({ ...review, isAccepted: event.target.checked })} /> Lock me out
        </label>`}
    <//>`;
}

const HOSTS = [['Host', it => it.host], ['Sessions', it => count(it.sessions), 'number'], ['Watches', it => count(it.watches), 'number']];

export function Delete({ node: { path }, onClose }) {
  const effect = useApi('effect', { path }, 0);
  const watchers = useApi('watchers', { path, subtree: true }, 0);
  const [typed, setTyped] = useState('');
  const mustType = effect.data?.descendants > 0;
  const remove = async () => {
    await post('delete', { path, zxid: effect.data.zxid }).catch(error => {
      [effect, watchers].forEach(it => it.reload());
      setTyped('');
      throw error;
    });
    location.hash = treeUrl(parentOf(path));
  };
  const isReady = !!effect.data && !!(watchers.data || watchers.error) && (!mustType || typed === plain(path));
  return html`
    <${Dialog} title="Delete ${plain(path)}" kind="danger" action="Delete" isReady=${isReady} onSubmit=${remove} onClose=${onClose}>
      <${Asked} for=${effect}>${it => html`
        <${Figures} of=${[['Descendants', count(it.descendants)], ['Ephemerals', count(it.ephemerals)], ['Data', bytes(it.bytes)]]} />
        ${it.descendants > 0 && html`
          <details open=${it.descendants < 10}>
            <summary>The znodes</summary>
            ${it.paths.map(one => html`<div class="mono doomed">${plain(one)}</div>`)}
            ${it.descendants >= it.paths.length && html`<small>And ${count(it.descendants + 1 - it.paths.length)} more</small>`}
          </details>`}
        ${it.obstacles_to_undo.length > 0
          ? html`<${Notice} tone="warning">${it.obstacles_to_undo.map(one => html`<p><${Prose} text=${one} /></p>`)}<p>Export the znodes first if you may need them.</p><//>`
          : html`<p class="soft">History can usually undo a deletion while it keeps the change, except for ephemerals. To be sure, export the znodes first.</p>`}`}
      <//>
      <${Asked} for=${watchers}>${it => html`
        <p><strong>${it.missing.length > 0 && 'At least '}${plural(it.total, 'watching session')}</strong> will be told.</p>
        ${it.total > 0 && html`<${Table} label="Watchers by host" columns=${HOSTS} rows=${it.hosts} />`}
        <${Missing} members=${it.missing} />`}
      <//>
      ${mustType && html`<${Field} label="Type the path to confirm" value=${typed} onText=${setTyped} />`}
    <//>`;
}
