// An OpenID provider for the tests: node provider.mjs ISSUER CALLBACK SECRET, in the folder that has oidc-provider.
// Any password is right. ann is in the group team-pay, and everybody else in team-web. A refresh token works only once.
// GET /remove/NAME removes a user.
import { createServer } from 'node:http';
import { createRequire } from 'node:module';

const { default: Provider } = await import(createRequire(`${process.cwd()}/`).resolve('oidc-provider'));
const [issuer, callback, secret] = process.argv.slice(2);
const removed = new Set();
const provider = new Provider(issuer, {
  clients: [{ client_id: 'flotilla', client_secret: secret, redirect_uris: [callback], grant_types: ['authorization_code', 'refresh_token'] }],
  rotateRefreshToken: true,
  pkce: { required: () => true },
  claims: { openid: ['sub'], profile: ['preferred_username', 'groups'] },
  findAccount: (_, name) => removed.has(name) ? undefined : ({
    accountId: name,
    claims: () => ({ sub: name, preferred_username: name, groups: [name === 'ann' ? 'team-pay' : 'team-web'] }),
  }),
});
const answer = provider.callback();
createServer((request, response) => {
  if (!request.url.startsWith('/remove/')) return answer(request, response);
  removed.add(request.url.slice('/remove/'.length));
  return response.end();
}).listen(new URL(issuer).port, '127.0.0.1');
