<?php

declare(strict_types=1);

namespace Consentd;

/**
 * An address of consentd, with the connection to it.
 *
 * @internal
 */
final class Server
{
    private const RETRY_AFTER = 0x600039; // CURLINFO_RETRY_AFTER, which PHP 8.1 doesn't name
    private const RECONNECT_INTERVAL = 0.5; // seconds, while the server is unavailable

    private bool $isUnavailable = false; // a response on the current connections has said so
    private float $reconnectAt = 0;

    /**
     * @var array<int, array{string, \CurlMultiHandle}> the CA file's version and the connections,
     *     by pid, so that forked processes don't read each other's responses
     */
    private array $connections = [];

    private readonly string $socket; // empty if the URL has none
    private readonly string $base; // base URL for requests

    public function __construct(
        private readonly string $url, private readonly ?string $tokenFile,
        private readonly ?string $ca,
    ) {
        $this->socket = preg_match('~^unix://(/.+)$~Ds', $url, $path) === 1 ? $path[1] : '';
        $this->base = $this->socket === '' ? rtrim($url, '/') : 'http://localhost';
        $parts = parse_url($this->base) ?: [];
        [$scheme, $host] = [$parts['scheme'] ?? '', $parts['host'] ?? ''];
        if (!in_array($scheme, ['http', 'https'], true) || $host === '') {
            throw new \ValueError("$url is no URL such as http://127.0.0.1:7436");
        }
        $isLocal = preg_match('/^(localhost|127\.\d+\.\d+\.\d+|\[::1\])$/D', $host) === 1;
        if ($tokenFile !== null && $scheme === 'http' && !$isLocal) {
            throw new \ValueError("the token would be sent unencrypted to $url: use https");
        }
    }

    /** @return array{int, int, string} status (0 without a response), Retry-After, body or error */
    public function exchange(string $path, string $body, float $seconds): array
    {
        $left = max(1, (int) ($seconds * 1000));
        $headers = ['Content-Type: application/json', "Grpc-Timeout: {$left}m", 'Expect:'];
        if ($this->tokenFile !== null) { // reread for each request, to pick up rotations
            self::refresh($this->tokenFile);
            $text = @file_get_contents($this->tokenFile);
            if ($text === false) {
                return [0, 0, "can't read the token: " . error_get_last()['message']];
            }
            $token = trim($text);
            if (preg_match('/^[!-~]+$/D', $token) !== 1) {
                return [0, 0, "$this->tokenFile must contain only the token"];
            }
            $headers[] = "Authorization: Bearer $token";
        }
        $options = [
            CURLOPT_URL => $this->base . $path, CURLOPT_POSTFIELDS => $body,
            CURLOPT_HTTPHEADER => $headers, CURLOPT_RETURNTRANSFER => true, CURLOPT_PROXY => '',
            CURLOPT_TIMEOUT_MS => $left, CURLOPT_NOSIGNAL => true,
            CURLOPT_DNS_SHUFFLE_ADDRESSES => true, // the first address may be down
            CURLOPT_DNS_CACHE_TIMEOUT => 5, // seconds
        ] + ($this->ca === null ? [] : [CURLOPT_CAINFO => $this->ca])
            + ($this->socket === '' ? [] : [CURLOPT_UNIX_SOCKET_PATH => $this->socket]);
        if (defined('CURLOPT_QUICK_EXIT')) { // from PHP 8.3 on
            $options[CURLOPT_QUICK_EXIT] = true; // don't wait for DNS after the timeout
        }
        $this->reconnectIfDue();
        [$curl, $fault] = self::first($this->connections(), $options, $left / 2000);
        if ($fault !== CURLE_OK) {
            $isLate = $fault === CURLE_OPERATION_TIMEDOUT;
            $cause = $isLate ? ' in time' : ': ' . (curl_error($curl) ?: curl_strerror($fault));
            $hint = str_contains($cause, 'HTTP/0.9') ? ': is this the gRPC port?' : '';
            return [0, 0, "no reply from $this->url$cause$hint"];
        }
        $status = curl_getinfo($curl, CURLINFO_RESPONSE_CODE);
        $text = (string) curl_multi_getcontent($curl);
        return [$status, curl_getinfo($curl, self::RETRY_AFTER), $text];
    }

    /** Closes the connections of this process. */
    public function close(): void
    {
        unset($this->connections[getmypid()]);
    }

    /** Makes a later request reconnect. */
    public function noteUnavailable(): void
    {
        $this->isUnavailable = true;
    }

    /**
     * Abandons the connections to an unavailable server, because a load balancer drops it only for
     * new ones. The rate is limited, because all servers may be unavailable.
     */
    private function reconnectIfDue(): void
    {
        $now = hrtime(true) / 1e9;
        if ($this->isUnavailable && $now >= $this->reconnectAt) {
            $this->reconnectAt = $now + self::RECONNECT_INTERVAL;
            $this->isUnavailable = false;
            $this->close();
        }
    }

    /** Returns the connection pool, and replaces it if the CA file has changed. */
    private function connections(): \CurlMultiHandle
    {
        $state = '';
        if ($this->ca !== null && self::refresh($this->ca)) {
            $state = implode(' ', array_map(fn (string $of) => $of($this->ca),
                ['fileinode', 'filesize', 'filemtime']));
        }
        [$known, $connections] = $this->connections[getmypid()] ?? [null, null];
        if ($known !== $state) {
            $this->connections[getmypid()] = [$state, $connections = curl_multi_init()];
        }
        return $connections;
    }

    /**
     * Makes PHP see the current version of a file, and returns whether the file exists.
     *
     * PHP caches the targets of links for two minutes, and Kubernetes updates a Secret by swapping
     * a link. The application's includes need that cache too, so it is cleared only if it leads to
     * another file than the operating system does.
     */
    private static function refresh(string $file): bool
    {
        clearstatcache();
        $inodeOf = fn (string|false $path) => $path && is_file($path) ? fileinode($path) : false;
        $cached = $inodeOf(realpath($file));
        if ($cached === false || $cached !== $inodeOf($file)) {
            clearstatcache(true);
        }
        return is_file($file);
    }

    /**
     * Sends a hedged request. A firewall may have dropped an idle connection, or an address may be
     * down. So after $patience seconds, the request is also sent over a new connection, and the
     * first response wins.
     *
     * @return array{\CurlHandle, int} the request and its curl error code
     */
    private static function first(\CurlMultiHandle $multi, array $options, float $patience): array
    {
        $began = hrtime(true);
        $curls = [];
        $isDoubtful = true;
        try {
            while (true) {
                $isLate = (hrtime(true) - $began) / 1e9 > $patience;
                if ($curls === [] || $isLate && $isDoubtful && count($curls) === 1) {
                    $curls[] = $curl = curl_init();
                    curl_setopt_array($curl, $options);
                    if (count($curls) > 1) {
                        curl_setopt($curl, CURLOPT_FRESH_CONNECT, true);
                        curl_setopt($curl, CURLOPT_TIMEOUT_MS, (int) ceil(1000 * $patience));
                    }
                    curl_multi_add_handle($multi, $curl);
                }
                curl_multi_exec($multi, $running);
                while ($done = curl_multi_info_read($multi)) {
                    if ($done['result'] === CURLE_OK || $running === 0) {
                        return [$done['handle'], $done['result']];
                    }
                }
                $isDoubtful = curl_getinfo($curls[0], CURLINFO_NUM_CONNECTS) === 0
                    || !(curl_getinfo($curls[0], CURLINFO_CONNECT_TIME) > 0);
                $left = $patience - (hrtime(true) - $began) / 1e9;
                $isAlone = $isDoubtful && count($curls) === 1;
                curl_multi_select($multi, $isAlone ? max(0.001, $left) : 1);
            }
        } finally {
            foreach ($curls as $curl) {
                curl_multi_remove_handle($multi, $curl);
            }
        }
    }
}
