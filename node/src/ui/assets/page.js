// Adds comfort: copying, "/" for the search, selecting all, results while typing, and questions in a dialog. Everything works without it.
'use strict';
document.documentElement.classList.add('script');

const address = form => `${form.action}?${new URLSearchParams(new FormData(form))}`;

async function load(url, options) {
  const response = await fetch(url, options);
  return new DOMParser().parseFromString(await response.text(), 'text/html');
}

let silence;
function say(text) {
  const said = document.getElementById('said');
  said.textContent = text;
  clearTimeout(silence);
  silence = setTimeout(() => said.textContent = '', 4000);
}

async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // Without HTTPS, browsers offer only the older way.
  const fill = event => {
    event.clipboardData.setData('text/plain', text);
    event.preventDefault();
  };
  addEventListener('copy', fill);
  const copied = document.execCommand('copy');
  removeEventListener('copy', fill);
  if (!copied) throw new Error('not copied');
}

addEventListener('click', event => {
  const button = event.target.closest('[data-copy]');
  if (button) {
    const text = (button.closest('[data-start]')?.dataset.start ?? '') + button.dataset.copy;
    copy(text).then(() => say('Copied'), () => say('Could not copy to the clipboard'));
  }
  if (event.target.matches('dialog [data-close]')) {
    event.preventDefault();
    event.target.closest('dialog').close();
  }
});

// The current tab may be out of view on a phone, and the current page in the manual's contents.
addEventListener('DOMContentLoaded', () => {
  const tab = document.querySelector('header .tabs [aria-current]');
  if (tab) tab.parentElement.scrollLeft = tab.offsetLeft - innerWidth / 3;

  const page = document.querySelector('#contents [aria-current]');
  if (page) page.closest('nav').scrollTop = page.offsetTop - innerHeight / 2;
});

addEventListener('change', ({ target }) => {
  const all = target.form?.querySelector('[data-all]');
  if (!all) return;
  const boxes = [...target.form.querySelectorAll('[name=reference]')];
  if (target === all) boxes.forEach(box => box.checked = all.checked);
  all.checked = boxes.every(box => box.checked);
  all.indeterminate = !all.checked && boxes.some(box => box.checked);
});

addEventListener('keydown', event => {
  if (event.key === '/' && !event.target.matches('[type=search], [type=text], [type=password], [type=date], textarea')) {
    event.preventDefault();
    document.querySelector('.find input').focus();
  }
});

// `data-results` of a search form selects the elements that depend on its text.
let pause, search;
addEventListener('input', ({ target: { form } }) => {
  const results = form?.dataset.results;
  if (!results) return;
  // Results would replace a draft or a new secret. On such pages, the search waits for Enter.
  if (results === 'main' && document.querySelector('main form[method=post]:not([data-asks]), main .question .copy')) return;
  clearTimeout(pause);
  search?.abort();
  pause = setTimeout(async () => {
    search = new AbortController();
    const page = await load(address(form), { signal: search.signal }).catch(() => null);
    const shown = document.querySelectorAll(results), found = page?.querySelectorAll(results);
    if (found?.length !== shown.length) return;
    shown.forEach((element, position) => element.replaceWith(found[position]));
    document.title = page.title;
    history.replaceState(null, '', address(form));
  }, 200);
});

// A double click must not abandon the first request, because only its answer has a new secret.
let sentForm;
addEventListener('submit', event => {
  const form = event.target;
  if (form.method !== 'post' || form.matches('[data-asks]')) return;
  if (form === sentForm) event.preventDefault();
  sentForm = form;
});
for (const type of ['pageshow', 'input']) addEventListener(type, () => sentForm = null);
// Escape stops a request.
addEventListener('keydown', ({ key }) => { if (key === 'Escape') sentForm = null; });

// This makes the page of a submitted form an ordinary entry of the history, so Reload and Back do not submit it again.
history.replaceState(null, '', location.href);

addEventListener('submit', async event => {
  const form = event.target;
  if (!form.matches('[data-asks]')) return;
  event.preventDefault();
  const body = new URLSearchParams(new FormData(form));
  if (!body.has('reference')) return say('Select at least one item');
  const page = await load(form.action, { method: 'POST', body }).catch(() => null);
  const question = page?.getElementById('deletion');
  // The server's own page explains what went wrong.
  if (!question) return form.submit();
  const dialog = document.body.appendChild(document.createElement('dialog'));
  dialog.setAttribute('aria-label', question.querySelector('h1').textContent);
  dialog.append(question);
  dialog.addEventListener('close', () => dialog.remove());
  dialog.showModal();
  dialog.querySelector('[data-close]').focus();
});
