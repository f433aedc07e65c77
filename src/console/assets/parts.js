// What all pages are made of. Text from the server only ever becomes a text node.

import { html, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { mayDropDraft } from './drafts.js';
import { count, plain, sentence, treeUrl } from './format.js';

const dot = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const ICONS = {
  ensemble: `${dot(10, 4.5, 2)}${dot(4, 14.5, 2)}${dot(16, 14.5, 2)}M5.7 6a7 7 0 0 0-2.2 4M14.3 6a7 7 0 0 1 2.2 4M7.7 17.2a7 7 0 0 0 4.6 0`,
  tree: 'M3 3h6v3H3zM11 8.5h6v3h-6zM11 14h6v3h-6zM6 6v9.5h5M6 10h5',
  locks: 'M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3M10 12v2',
  clients: 'M3 4h14v9H3zM7 17h6M10 13v4',
  activity: 'M2 10h3.5L8 4l4 12 2.5-6H18',
  metrics: 'M3 3v14h14M6.5 12.5l3-4 3 2L16 5.5',
  health: 'M10 17C5 13.5 3 11 3 7.7a3.7 3.7 0 0 1 7-1.6 3.7 3.7 0 0 1 7 1.6c0 3.3-2 5.8-7 9.3z',
  takeover: 'M3 6.5h13l-3-3M17 13.5H4l3 3',
  access: 'M10 2.5l6.5 2.5v4.5c0 4-2.7 6.7-6.5 8-3.8-1.3-6.5-4-6.5-8V5zM7.5 10h5',
  history: 'M3 10a7 7 0 1 0 2.2-5.1L3 7M3 3.5V7h3.5M10 6.5V10l2.5 2',
  settings: `M3 6h6M13 6h4M3 14h3M10 14h7${dot(11, 6, 2)}${dot(8, 14, 2)}`,
  manual: 'M10 5.5C8 4 5.5 4 3 4.5v11c2.5-.5 5-.5 7 1 2-1.5 4.5-1.5 7-1v-11C14.5 4 12 4 10 5.5v11',
  gone: `${dot(10, 10, 7.5)}M4.7 15.3L15.3 4.7`,
  more: 'M8 5.5l4.5 4.5L8 14.5',
  good: `${dot(10, 10, 7.5)}M6.8 10.2l2.2 2.2 4.2-4.6`,
  warning: 'M10 3l8 14H2zM10 8.5v3.5M10 14.5v.1',
  bad: `${dot(10, 10, 7.5)}M7.5 7.5l5 5M12.5 7.5l-5 5`,
  note: `${dot(10, 10, 7.5)}M10 9.5v4M10 6.7v.1`,
  branch: 'M2.5 4.5h5l2 2h8v9h-15z',
  leaf: 'M5 3h6l4 4v10H5zM11 3v4h4',
  theme: `${dot(10, 10, 7)}M10 3v14M10 8l4-3.5M10 12l6.3-5M10 16l7-5.5`,
  keys: 'M2 5h16v10H2zM6.5 12h7M5.5 8.5h.1M8.5 8.5h.1M11.5 8.5h.1M14.5 8.5h.1',
  user: `${dot(10, 6.5, 3)}M4 17a6 5 0 0 1 12 0`,
};

export const Icon = ({ name }) => html`<svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><path d=${ICONS[name]} /></svg>`;
export const Badge = ({ tone = '', children }) => html`<span class="badge ${tone}">${children}</span>`;
export const Status = ({ tone, children }) => html`<span class="status ${tone}"><${Icon} name=${tone} />${children}</span>`;
/** The history has paths of any length. */
const shortened = path => (path.length > 2048 ? `${path.slice(0, 2048)}…` : path);
export const Path = ({ path, href = treeUrl(path) }) => html`<a class="mono path" href=${href}>${plain(shortened(path)).split(/(?=\/)/).map(part => html`<span>${part}</span>`)}</a>`;
export const Session = ({ id }) => html`<a class="mono" href="#/session/${id}">${id}</a>`;
export const Manual = ({ topic, children }) => html`<a href="#/manual/${topic}">${children}</a>`;
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;

/** Text of ours in which commands stand between backticks. */
export const Prose = ({ text }) => text.split('`').map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

export const Notice = ({ tone, children }) => html`
  <div class="notice ${tone}" role=${tone === 'bad' ? 'alert' : 'status'}><${Icon} name=${tone} /><div>${children}</div></div>`;

export const Failure = ({ error }) => error && html`<${Notice} tone="bad"><${Prose} text=${plain(sentence(error.message))} /><//>`;

/** Each member knows only its own clients. This names the members that have not told theirs. */
export const Missing = ({ members }) => members?.length > 0 && html`
  <${Notice} tone="warning">${members.map(it => html`<p>The clients of member ${it.member} are missing here: ${it.why}</p>`)}<//>`;

export const Loading = () => html`<p class="empty loading">Waiting for the server…</p>`;

/** Shows the state of a request. Its child is a function of the data. Without an element around it, Preact misplaces what follows. */
export const Asked = ({ for: { data, error }, children }) => html`
  <div class="asked"><${Failure} error=${error} />${data ? children(data) : !error && html`<${Loading} />`}</div>`;

export const Heading = ({ title, lead, children }) => html`
  <div class="heading"><div><h1>${title}</h1><p>${lead}</p></div><div class="tools">${children}</div></div>`;

export const Card = ({ title, aside, children }) => html`
  <section class="card"><div class="card-head"><h2>${title}</h2><div class="aside">${aside}</div></div>${children}</section>`;

export const Figures = ({ of }) => html`
  <dl class="figures">${of.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;

export const Facts = ({ of }) => html`
  <dl class="facts">${of.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`;

export const Choice = ({ label, options, value, onChoose, kind = 'choice' }) => html`
  <div class=${kind} role="group" aria-label=${label}>
    ${options.map(it => html`<button type="button" aria-pressed=${String(it === value)} onClick=${() => onChoose(it)}>${it}</button>`)}
  </div>`;

export const Filter = ({ label, value, onText, onKeyDown }) => html`
  <input type="search" aria-label=${label} placeholder=${label} maxlength="256" value=${value}
    onInput=${event => onText(event.target.value)} onKeyDown=${onKeyDown} />`;

const stacks = columns => columns.length > 3 || columns.some(it => it[2]?.includes('line')) || columns.filter(it => it[2]?.includes('wrap')).length > 1;

/**
 * `columns`: [title, cell of a row, class]. `keyOf` keeps the focus on a row that moves.
 * On a phone each row of a wide table becomes a few lines: the class `minor` is left out there, `bare` needs no title, and `line` has one to itself.
 * No answer can freeze the page, because only `step` rows are drawn until the user asks for more.
 */
export function Table({ label, columns, rows, empty, keyOf, classOf, step = 500 }) {
  const [shown, setShown] = useState(step);
  if (rows.length === 0) return html`<${Empty}>${empty}<//>`;
  return html`
    <div class="scroll" tabindex="0" role="group" aria-label=${label}>
      <table class=${stacks(columns) ? 'stacks' : ''}>
        <thead><tr>${columns.map(([title, , kind]) => html`<th scope="col" class=${kind}>${title}</th>`)}</tr></thead>
        <tbody>${rows.slice(0, shown).map(row => html`
          <tr key=${keyOf?.(row)} class=${classOf?.(row)}>${columns.map(([title, cell, kind]) => html`<td class=${kind} data-title=${title}>${cell(row)}</td>`)}</tr>`)}
        </tbody>
      </table>
      ${rows.length > shown && html`
        <p class="foot tools">And ${count(rows.length - shown)} more <button type="button" onClick=${() => setShown(shown + step)}>Show more</button></p>`}
    </div>`;
}

export const Bar = ({ parts, of }) => html`
  <span class="bar">${parts.map((part, at) => html`<i class="series-${at}" style=${{ width: `${(100 * part) / (of || 1)}%` }} />`)}</span>`;

export const Legend = ({ names }) => html`
  <span class="legend">${names.map((name, at) => html`<span><i class="series-${at % 6}" />${name}</span>`)}</span>`;

/** A modal form. It closes when `onSubmit` succeeds, unless that returns false. A failure is shown in it. `isDraft`: it has unsaved input. */
export function Dialog({ title, action, kind = '', isReady = true, isDraft = false, onSubmit, onClose, children }) {
  const dialog = useRef();
  const [{ isBusy, error }, setState] = useState({});
  useLayoutEffect(() => dialog.current.showModal(), []);
  // A draft outlives its login.
  const [hasLostLogin, setLostLogin] = useState(false);
  useLayoutEffect(() => {
    const onLogin = () => setLostLogin(!sessionStorage.getItem('token'));
    addEventListener('login', onLogin);
    return () => removeEventListener('login', onLogin);
  }, []);
  const cancel = () => (!isDraft || mayDropDraft()) && dialog.current.close();
  const submit = async event => {
    event.preventDefault();
    if (isBusy || !isReady || !action) return;
    setState({ isBusy: true });
    try {
      if ((await onSubmit()) === false) setState({});
      else dialog.current?.close();
    } catch (caught) {
      setState({ error: caught });
    }
  };
  const onCancel = event => (event.preventDefault(), cancel());
  // A browser lets a page refuse only every other `cancel` event, so Escape is handled as a key.
  const onKeyDown = event => (event.key === 'Escape' ? onCancel(event) : event.key === 'Enter' && (event.ctrlKey || event.metaKey) && submit(event));
  return html`
    <dialog ref=${dialog} class=${kind} aria-label=${title} data-draft=${isDraft ? '' : null} onCancel=${onCancel} onClose=${onClose} onKeyDown=${onKeyDown}>
      <form onSubmit=${submit}>
        <h2>${title}</h2>
        ${children}
        <div class="dialog-foot">
          ${isDraft && hasLostLogin && html`
            <${Notice} tone="warning">
              Your login has ended. Your changes are kept. <button type="button" onClick=${() => dispatchEvent(new Event('ask-login'))}>Log in again</button>
            <//>`}
          <${Failure} error=${error} />
          <div class="tools">
            <button type="button" onClick=${cancel}>${action ? 'Cancel' : 'Close'}</button>
            ${action && html`<button class="primary" disabled=${!isReady}>${isBusy ? 'Working…' : action}</button>`}
          </div>
        </div>
      </form>
    </dialog>`;
}

export const Field = ({ label, onText, ...input }) => html`
  <label class="field">${label}<input autocomplete="off" ...${input} onInput=${event => onText(event.target.value)} /></label>`;
