// A page of the manual that is in the server's binary. The address is TOPIC or TOPIC/ANCHOR.

import { h, html, useLayoutEffect } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { Asked, Manual } from '../parts.js';

/** @typedef {string | { tag: string, topic?: string, url?: string, anchor?: string, children: Part[] }} Part */

/** @param {Part} part @returns {unknown} */
function shown(part) {
  if (typeof part === 'string') return part;
  const children = part.children.map(shown);
  if (part.topic) return html`<${Manual} topic=${part.topic}>${children}<//>`;
  if (part.url) return html`<a href=${part.url} target="_blank" rel="noreferrer">${children}</a>`;
  if (part.tag === 'table') return html`<div class="scroll" tabindex="0" role="group" aria-label="Table"><table><tbody>${children}</tbody></table></div>`;
  return h(part.tag, part.anchor ? { id: `section-${part.anchor}` } : null, children);
}

/** The browser cannot return to a place on a page that is drawn later, so the place is kept in the history's entry. */
const keepPlace = () => history.replaceState({ top: scrollY }, '');

/** @param {{ content: Part[], anchor?: string }} props */
function Article({ content, anchor }) {
  useLayoutEffect(() => {
    const section = history.state ? null : document.getElementById(`section-${anchor}`);
    const covered = document.querySelector('.strip')?.clientHeight ?? 0;
    scrollTo(0, section ? scrollY + section.getBoundingClientRect().top - covered - 16 : history.state?.top ?? 0);
  }, [anchor]);
  return html`<article class="card manual" onClick=${keepPlace}>${content.map(shown)}</article>`;
}

/** @param {{ topic: string, anchor?: string }} props */
function Topic({ topic, anchor }) {
  /** @param {{ content: Part[], anchor?: string }} it */
  const show = it => html`<${Article} content=${it.content} anchor=${anchor ?? it.anchor} />`;
  return html`<${Asked} for=${useApi('manual', { topic }, 0)}>${show}<//>`;
}

/** @param {import('../types.js').PageProps} props */
export default function ManualPage({ rest }) {
  const [, topic, anchor] = rest.split('/');
  return html`<${Topic} key=${topic} topic=${topic || 'index'} anchor=${anchor} />`;
}
