--
-- PostgreSQL database dump
--

\restrict key

-- Dumped from database version 13.23
-- Dumped by pg_dump version 13.23

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: json; Type: TABLE; Schema: public; Owner: app
--

CREATE TABLE public.json (
    id integer
);


ALTER TABLE public.json OWNER TO app;

--
-- Name: system_user; Type: TABLE; Schema: public; Owner: app
--

CREATE TABLE public.system_user (
    id integer
);


ALTER TABLE public.system_user OWNER TO app;

--
-- Data for Name: json; Type: TABLE DATA; Schema: public; Owner: app
--

COPY public.json (id) FROM stdin;
1
\.


--
-- Data for Name: system_user; Type: TABLE DATA; Schema: public; Owner: app
--

COPY public.system_user (id) FROM stdin;
\.


--
-- PostgreSQL database dump complete
--

\unrestrict key

